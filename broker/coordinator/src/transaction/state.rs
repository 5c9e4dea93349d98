//! The state machine of one transactional id: its producer and its current transaction.
//!
//! It supports two protocols. In transaction version 1 an epoch lasts until the producer is initialized again, and the client adds
//! partitions explicitly. In version 2 (KIP-890, Kafka 4) every commit or abort bumps the epoch. A late batch is then rejected, a
//! retried EndTxn can be distinguished from the next one, and an abort may come before any write.
//!
//! The caller serializes transitions. Does no I/O and reads no clock.

use std::collections::BTreeSet;

use kafka_protocol::protocol::StrBytes;

use crate::producer::Producer;

/// An absent producer id or timestamp.
const NONE: i64 = -1;
const NO_EPOCH: i16 = -1;

/// At this epoch a producer gets a new id. One epoch remains, to fence the last producer with the old id.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// The state of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// Nothing was written since the producer was initialized.
    Empty,
    Ongoing,
    /// The commit is decided, and its markers are being written.
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
}

impl Phase {
    pub const ALL: [Phase; 6] = [
        Phase::Empty,
        Phase::Ongoing,
        Phase::PrepareCommit,
        Phase::PrepareAbort,
        Phase::CompleteCommit,
        Phase::CompleteAbort,
    ];

    /// Kafka's name for the state.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Empty => "Empty",
            Phase::Ongoing => "Ongoing",
            Phase::PrepareCommit => "PrepareCommit",
            Phase::PrepareAbort => "PrepareAbort",
            Phase::CompleteCommit => "CompleteCommit",
            Phase::CompleteAbort => "CompleteAbort",
        }
    }

    fn prepared(commits: bool) -> Phase {
        if commits { Phase::PrepareCommit } else { Phase::PrepareAbort }
    }

    /// Whether markers have to be written.
    pub fn is_prepared(self) -> bool {
        matches!(self, Phase::PrepareCommit | Phase::PrepareAbort)
    }
}

/// Why a transaction request fails. The server maps these to Kafka's error codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    #[error("the transactional id is empty or too long")]
    InvalidId,
    #[error("the transaction timeout is not between 1 and transaction.max.timeout.ms")]
    InvalidTimeout,
    #[error("the producer id is not assigned to the transactional id")]
    UnknownProducer,
    #[error("the producer is fenced by a newer one with the same transactional id")]
    Fenced,
    #[error("the operation is invalid in the current state of the transaction")]
    InvalidState,
    #[error("the previous transaction is still completing")]
    Concurrent,
    #[error("the partition is not in the transaction")]
    NotInTransaction,
    #[error("the transactional id does not exist")]
    NotFound,
    #[error("the coordinator is loading the transactional id")]
    Loading,
    #[error("the coordinator is not available")]
    NotAvailable,
    #[error("this broker is not the coordinator of the transactional id")]
    NotCoordinator,
}

/// The state of one transactional id. All fields are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The producer id and epoch. The epoch is -1 until the first initialization.
    pub producer: Producer,
    /// The previous producer id, or -1 if there was none.
    pub previous_id: i64,
    /// The producer id after this transaction, or -1 if the producer keeps its id.
    pub next_id: i64,
    /// The epoch that the producer sent with its last request for a new epoch; -1 if it sent none.
    pub last_epoch: i16,
    pub timeout_ms: i32,
    pub phase: Phase,
    pub partitions: BTreeSet<(StrBytes, i32)>,
    /// When the last transaction started, in milliseconds since the Unix epoch; -1 before the first one.
    pub started_ms: i64,
    pub updated_ms: i64,
    /// The transaction was ended with transaction version 2.
    pub bumps_epoch: bool,
}

/// The result of InitProducerId.
#[derive(Debug, PartialEq, Eq)]
pub enum Initialization {
    /// The producer may begin, once this is stored.
    Done(Transaction),
    /// Another producer's transaction has to be aborted first.
    Fences,
}

/// The result of EndTxn.
#[derive(Debug, PartialEq, Eq)]
pub enum End {
    /// A retry: the transaction has already ended this way.
    Done,
    Decided(Transaction),
}

/// The partitions that a verification did not find in the transaction.
pub type Missing = BTreeSet<(StrBytes, i32)>;

type Result<T> = std::result::Result<T, TransactionError>;

fn is_exhausted(epoch: i16) -> bool {
    epoch >= EPOCH_MAX
}

impl Transaction {
    /// A new transactional id.
    pub fn new(producer_id: i64, now_ms: i64) -> Transaction {
        Transaction {
            producer: Producer { id: producer_id, epoch: NO_EPOCH },
            previous_id: NONE,
            next_id: NONE,
            last_epoch: NO_EPOCH,
            timeout_ms: 0,
            phase: Phase::Empty,
            partitions: BTreeSet::new(),
            started_ms: NONE,
            updated_ms: now_ms,
            bumps_epoch: false,
        }
    }

    /// Whether the epochs are exhausted, so that the next step may need a new producer id.
    pub fn needs_new_id(&self) -> bool {
        is_exhausted(self.producer.epoch)
    }

    /// Initializes a producer. One that recovers from an error sends its `previous` id and epoch (KIP-360). `fresh_id` is set if
    /// [`needs_new_id`](Self::needs_new_id).
    pub fn initialize(
        &self,
        timeout_ms: i32,
        previous: Option<Producer>,
        fresh_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Initialization> {
        let is_known = |previous: Producer| {
            self.producer.epoch == NO_EPOCH
                || previous.id == self.producer.id
                || previous.id == self.previous_id && is_exhausted(previous.epoch)
        };
        if !previous.is_none_or(is_known) {
            return Err(TransactionError::Fenced);
        }
        match self.phase {
            Phase::PrepareCommit | Phase::PrepareAbort => return Err(TransactionError::Concurrent),
            Phase::Ongoing => return Ok(Initialization::Fences),
            Phase::Empty | Phase::CompleteCommit | Phase::CompleteAbort => (),
        }
        let begun = Transaction {
            timeout_ms,
            phase: Phase::Empty,
            partitions: BTreeSet::new(),
            started_ms: NONE,
            updated_ms: now_ms,
            next_id: NONE,
            ..self.clone()
        };
        let Producer { id, epoch } = self.producer;
        if let Some(fresh_id) = fresh_id.filter(|_| previous.is_none_or(|previous| previous.epoch == epoch)) {
            return Ok(Initialization::Done(Transaction {
                producer: Producer { id: fresh_id, epoch: 0 },
                previous_id: id,
                last_epoch: previous.map_or(NO_EPOCH, |_| epoch),
                ..begun
            }));
        }
        let raised = epoch.checked_add(1).ok_or(TransactionError::Fenced)?;
        let (epoch, last_epoch) = match previous.map(|previous| previous.epoch) {
            None => (raised, NO_EPOCH),
            Some(previous) if epoch == NO_EPOCH || previous == epoch => (raised, epoch),
            // A retry: the response was lost.
            Some(previous) if previous == self.last_epoch => (epoch, self.last_epoch),
            Some(_) => return Err(TransactionError::Fenced),
        };
        Ok(Initialization::Done(Transaction { producer: Producer { id, epoch }, last_epoch, ..begun }))
    }

    /// Aborts the ongoing transaction on the coordinator's initiative, with a new epoch. `bumps_epoch` means
    /// that the cluster has transaction version 2. The producer can then abort too, or request the new epoch
    /// (KIP-360), until another producer is initialized.
    pub fn fenced(&self, bumps_epoch: bool, fresh_id: Option<i64>, now_ms: i64) -> Transaction {
        let mut next = self.decided(false, bumps_epoch, fresh_id, now_ms);
        if !bumps_epoch {
            next.last_epoch = NO_EPOCH;
            next.producer.epoch = self.producer.epoch.saturating_add(1);
        }
        next
    }

    fn check(&self, producer: Producer) -> Result<()> {
        match producer {
            Producer { id, .. } if id != self.producer.id => Err(TransactionError::UnknownProducer),
            Producer { epoch, .. } if epoch != self.producer.epoch => Err(TransactionError::Fenced),
            _ if self.phase.is_prepared() => Err(TransactionError::Concurrent),
            _ => Ok(()),
        }
    }

    /// Adds partitions. Returns None if all of them are in the transaction already.
    pub fn add(
        &self,
        producer: Producer,
        partitions: &[(StrBytes, i32)],
        now_ms: i64,
    ) -> Result<Option<Transaction>> {
        self.check(producer)?;
        let is_ongoing = self.phase == Phase::Ongoing;
        if is_ongoing && partitions.iter().all(|partition| self.partitions.contains(partition)) {
            return Ok(None);
        }
        let mut next = Transaction { phase: Phase::Ongoing, updated_ms: now_ms, ..self.clone() };
        // Copy the topic names: a slice would keep its whole request in memory for as long as the transaction lasts.
        next.partitions.extend(
            partitions.iter().map(|(topic, index)| (StrBytes::from_string(topic.to_string()), *index)),
        );
        if !is_ongoing {
            next.started_ms = now_ms;
        }
        Ok(Some(next))
    }

    /// Checks which of `partitions` are in the producer's ongoing transaction.
    pub fn verify(&self, producer: Producer, partitions: Vec<(StrBytes, i32)>) -> Result<Missing> {
        self.check(producer)?;
        let is_in = |partition: &_| self.phase == Phase::Ongoing && self.partitions.contains(partition);
        Ok(partitions.into_iter().filter(|partition| !is_in(partition)).collect())
    }

    /// Commits or aborts. `bumps_epoch` selects transaction version 2.
    pub fn end(
        &self,
        producer: Producer,
        commits: bool,
        bumps_epoch: bool,
        fresh_id: Option<i64>,
        now_ms: i64,
    ) -> Result<End> {
        let is_repeated = bumps_epoch && self.is_retry(producer);
        if producer.id != self.producer.id && !is_repeated {
            return Err(TransactionError::UnknownProducer);
        }
        if producer.epoch != self.producer.epoch && !is_repeated {
            return Err(TransactionError::Fenced);
        }
        let ended_so = |phase| phase == if commits { Phase::CompleteCommit } else { Phase::CompleteAbort };
        match self.phase {
            Phase::Ongoing => (),
            phase if phase == Phase::prepared(commits) => return Err(TransactionError::Concurrent),
            Phase::PrepareCommit | Phase::PrepareAbort => return Err(TransactionError::InvalidState),
            phase if is_repeated || !bumps_epoch => {
                return if ended_so(phase) { Ok(End::Done) } else { Err(TransactionError::InvalidState) };
            }
            // Nothing was written, but the producer still gets a new epoch.
            _ if !commits => (),
            _ => return Err(TransactionError::InvalidState),
        }
        Ok(End::Decided(self.decided(commits, bumps_epoch, fresh_id, now_ms)))
    }

    fn decided(&self, commits: bool, bumps_epoch: bool, fresh_id: Option<i64>, now_ms: i64) -> Transaction {
        let mut next = Transaction {
            phase: Phase::prepared(commits),
            updated_ms: now_ms,
            next_id: NONE,
            bumps_epoch,
            ..self.clone()
        };
        if bumps_epoch {
            next.last_epoch = self.producer.epoch;
            next.producer.epoch = self.producer.epoch.saturating_add(1);
            next.next_id = fresh_id.unwrap_or(NONE);
        }
        if self.phase != Phase::Ongoing {
            next.started_ms = now_ms;
        }
        next
    }

    /// Whether `producer` has the id and epoch from before the last EndTxn, which means that it missed the response.
    fn is_retry(&self, producer: Producer) -> bool {
        // The last epoch is unset once a new producer has been initialized.
        let is_last = self.last_epoch != NO_EPOCH && producer.epoch == self.last_epoch;
        let id = if self.producer.epoch == 0 { self.previous_id } else { self.producer.id };
        is_last && producer.id == id && self.phase != Phase::Ongoing && self.phase != Phase::Empty
    }

    /// The state after all markers are written.
    pub fn completed(&self, now_ms: i64) -> Transaction {
        let (producer, previous_id) = match self.next_id {
            NONE => (self.producer, self.previous_id),
            id => (Producer { id, epoch: 0 }, self.producer.id),
        };
        let phase =
            if self.phase == Phase::PrepareCommit { Phase::CompleteCommit } else { Phase::CompleteAbort };
        Transaction {
            producer,
            previous_id,
            next_id: NONE,
            phase,
            partitions: BTreeSet::new(),
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    /// The producer id and epoch for the next transaction.
    pub fn successor(&self) -> Producer {
        if self.phase.is_prepared() { self.completed(self.updated_ms).producer } else { self.producer }
    }

    /// Whether the transaction has exceeded its timeout.
    pub fn is_timed_out(&self, now_ms: i64) -> bool {
        self.phase == Phase::Ongoing && self.started_ms.saturating_add(i64::from(self.timeout_ms)) < now_ms
    }

    /// Whether the id has been idle for `expiration_ms`.
    pub fn is_expired(&self, now_ms: i64, expiration_ms: i64) -> bool {
        let is_idle = matches!(self.phase, Phase::Empty | Phase::CompleteCommit | Phase::CompleteAbort);
        is_idle && self.updated_ms <= now_ms.saturating_sub(expiration_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(index: i32) -> (StrBytes, i32) {
        (StrBytes::from_static_str("t"), index)
    }

    fn begun(epoch: i16) -> Transaction {
        Transaction { producer: Producer { id: 7, epoch }, timeout_ms: 100, ..Transaction::new(7, 0) }
    }

    fn ongoing(epoch: i16) -> Transaction {
        begun(epoch).add(Producer { id: 7, epoch }, &[partition(0)], 10).unwrap().unwrap()
    }

    fn ended(transaction: &Transaction, commits: bool, bumps_epoch: bool) -> Transaction {
        match transaction.end(transaction.producer, commits, bumps_epoch, None, 20).unwrap() {
            End::Decided(decided) => decided.completed(30),
            End::Done => panic!("it has not ended before"),
        }
    }

    fn initialized(transaction: &Transaction, was: Option<Producer>) -> Result<Producer> {
        let fresh_id = transaction.needs_new_id().then_some(99);
        transaction.initialize(100, was, fresh_id, 40).map(|outcome| match outcome {
            Initialization::Done(next) => next.producer,
            Initialization::Fences => panic!("{transaction:?}"),
        })
    }

    #[test]
    fn each_initialization_bumps_the_epoch_and_a_retry_gets_the_same_epoch() {
        let new = Transaction::new(7, 0);
        assert_eq!(initialized(&new, None), Ok(Producer { id: 7, epoch: 0 }));
        assert_eq!(initialized(&begun(3), None), Ok(Producer { id: 7, epoch: 4 }));
        let was = |epoch| Some(Producer { id: 7, epoch });
        let Ok(Initialization::Done(next)) = begun(3).initialize(100, was(3), None, 0) else { panic!() };
        assert_eq!((next.producer.epoch, next.last_epoch), (4, 3));
        assert_eq!(initialized(&next, was(3)), Ok(next.producer), "its response was lost");
        assert_eq!(initialized(&next, was(2)), Err(TransactionError::Fenced));
        assert_eq!(initialized(&begun(3), Some(Producer { id: 8, epoch: 3 })), Err(TransactionError::Fenced));
    }

    #[test]
    fn a_producer_whose_epochs_are_used_up_gets_another_id() {
        let last = begun(EPOCH_MAX);
        assert_eq!(initialized(&last, None), Ok(Producer { id: 99, epoch: 0 }));
        let Ok(Initialization::Done(next)) = last.initialize(1, Some(last.producer), Some(99), 0) else {
            panic!()
        };
        assert_eq!(initialized(&next, Some(last.producer)), Ok(next.producer), "its response was lost");
        let last = ongoing(EPOCH_MAX);
        let Ok(End::Decided(decided)) = last.end(last.producer, true, true, Some(99), 0) else { panic!() };
        assert_eq!(decided.producer, Producer { id: 7, epoch: i16::MAX }, "for the markers");
        assert_eq!(decided.successor(), Producer { id: 99, epoch: 0 });
        let next = decided.completed(0);
        assert_eq!(next.end(last.producer, true, true, None, 0), Ok(End::Done), "its response was lost");
    }

    #[test]
    fn initialization_first_fences_a_producer_with_an_ongoing_transaction() {
        assert_eq!(ongoing(3).initialize(100, None, None, 0), Ok(Initialization::Fences));
        for bumps_epoch in [false, true] {
            let next = ongoing(3).fenced(bumps_epoch, None, 0);
            assert_eq!((next.phase, next.producer.epoch), (Phase::PrepareAbort, 4));
            assert_eq!(next.partitions.len(), 1);
            assert_eq!(next.initialize(100, None, None, 0), Err(TransactionError::Concurrent));
            let Ok(Initialization::Done(next)) = next.completed(0).initialize(100, None, None, 0) else {
                panic!()
            };
            assert_eq!(next.producer, Producer { id: 7, epoch: 5 });
            let old = Producer { id: 7, epoch: 3 };
            assert_eq!(initialized(&next, Some(old)), Err(TransactionError::Fenced));
            assert_eq!(next.end(old, false, true, None, 0), Err(TransactionError::Fenced));
        }
    }

    #[test]
    fn a_producer_whose_transaction_timed_out_can_abort_or_request_the_new_epoch() {
        for (epoch, fresh_id, next) in
            [(3, None, Producer { id: 7, epoch: 4 }), (EPOCH_MAX, Some(8), Producer { id: 8, epoch: 0 })]
        {
            let old = Producer { id: 7, epoch };
            let aborted = ongoing(epoch).fenced(true, fresh_id, 0).completed(0);
            assert_eq!(aborted.end(old, true, true, None, 0), Err(TransactionError::InvalidState));
            assert_eq!(aborted.end(old, false, true, None, 0), Ok(End::Done));
            assert_eq!((aborted.successor(), initialized(&aborted, Some(old))), (next, Ok(next)));
        }
    }

    #[test]
    fn below_transaction_version_2_a_timeout_fences_the_producer() {
        let aborted = ongoing(3).fenced(false, None, 0).completed(0);
        assert_eq!(initialized(&aborted, Some(Producer { id: 7, epoch: 3 })), Err(TransactionError::Fenced));
    }

    #[test]
    fn partitions_are_added_once_and_only_by_the_current_producer() {
        let transaction = ongoing(3);
        let producer = transaction.producer;
        assert_eq!(transaction.add(producer, &[partition(0)], 50), Ok(None));
        let more = transaction.add(producer, &[partition(0), partition(1)], 50).unwrap().unwrap();
        assert_eq!((more.partitions.len(), more.started_ms, more.updated_ms), (2, 10, 50));
        assert_eq!(more.verify(producer, vec![partition(1), partition(2)]), Ok([partition(2)].into()));
        let old = Producer { epoch: 2, ..producer };
        assert_eq!(more.add(old, &[partition(0)], 50), Err(TransactionError::Fenced));
        let other = Producer { id: 8, ..producer };
        assert_eq!(more.add(other, &[partition(0)], 50), Err(TransactionError::UnknownProducer));
    }

    /// The expected values are Kafka's table for both transaction versions (`TransactionCoordinator`): the
    /// response to EndTxn with the producer's current epoch, and with the previous one.
    #[test]
    fn end_txn_gets_kafkas_response_in_every_state() {
        use TransactionError::{Concurrent, Fenced, InvalidState};
        let decided = |outcome| match outcome {
            Ok(End::Decided(_)) => Ok("decided"),
            Ok(End::Done) => Ok("done"),
            Err(error) => Err(error),
        };
        let answers = |transaction: &Transaction, bumps_epoch| {
            let Producer { id, epoch } = transaction.producer;
            let ask = |commits, epoch| {
                decided(transaction.end(Producer { id, epoch }, commits, bumps_epoch, None, 0))
            };
            [ask(true, epoch), ask(false, epoch), ask(true, epoch - 1), ask(false, epoch - 1)]
        };
        let (done, new) = (Ok("done"), Ok("decided"));
        let (state, fenced) = (Err(InvalidState), Err(Fenced));
        for (bumps_epoch, phase, expected) in [
            (false, Phase::Empty, [state, state, fenced, fenced]),
            (false, Phase::Ongoing, [new, new, fenced, fenced]),
            (false, Phase::PrepareCommit, [Err(Concurrent), state, fenced, fenced]),
            (false, Phase::CompleteCommit, [done, state, fenced, fenced]),
            (false, Phase::CompleteAbort, [state, done, fenced, fenced]),
            (true, Phase::Empty, [state, new, fenced, fenced]),
            (true, Phase::Ongoing, [new, new, fenced, fenced]),
            (true, Phase::CompleteCommit, [state, new, done, state]),
            (true, Phase::CompleteAbort, [state, new, state, done]),
        ] {
            let transaction = Transaction { phase, last_epoch: 4, ..ongoing(5) };
            assert_eq!(answers(&transaction, bumps_epoch), expected, "{phase:?}, {bumps_epoch}");
        }
    }

    #[test]
    fn transaction_version_2_bumps_the_epoch_with_every_commit_and_abort() {
        let transaction = ongoing(5);
        assert_eq!(ended(&transaction, true, false).producer.epoch, 5);
        let next = ended(&transaction, true, true);
        assert_eq!((next.producer.epoch, next.last_epoch, next.phase), (6, 5, Phase::CompleteCommit));
        assert!(next.partitions.is_empty());
    }

    #[test]
    fn slow_transactions_time_out_and_idle_transactional_ids_expire() {
        let transaction = ongoing(0);
        assert!(!transaction.is_timed_out(110) && transaction.is_timed_out(111));
        assert!(!transaction.is_expired(i64::MAX, 0));
        let idle = ended(&transaction, false, false);
        assert!(!idle.is_expired(129, 100) && idle.is_expired(130, 100));
    }
}
