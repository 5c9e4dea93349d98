//! One transactional id: its producer, and the transaction that it is in.
//!
//! Two protocols side by side. In the older one an epoch lasts until a producer is initialized again, and partitions are
//! announced. In that of Kafka 4 (KIP-890, `transaction.version` 2) it rises with every end, so a late batch is refused, a
//! repeated end can be told from the next one, and an abort may come before anything was written. Whoever calls keeps
//! transitions apart: between two of them nobody else sees this. Does no I/O and reads no clock.

use std::collections::BTreeSet;

use kafka_protocol::protocol::StrBytes;

/// No producer id, no epoch, no time.
pub const NONE: i64 = -1;
const NO_EPOCH: i16 = -1;

/// Above this a producer gets another id: one is left to fence the last who has this.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// Who writes: an id, and how often it was given out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}

/// Where a transaction is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// Nothing was written since the producer was initialized.
    Empty,
    Ongoing,
    /// Decided; markers are being written.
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

    /// Kafka's name.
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

    /// Whether markers are due.
    pub fn is_prepared(self) -> bool {
        matches!(self, Phase::PrepareCommit | Phase::PrepareAbort)
    }
}

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    #[error("the transactional id is empty, or too long")]
    InvalidId,
    #[error("the transaction timeout is not within transaction.max.timeout.ms")]
    InvalidTimeout,
    #[error("the producer id is not that of the transactional id")]
    UnknownProducer,
    #[error("there is a newer producer with the same transactional id")]
    Fenced,
    #[error("the transaction is not in a state for this")]
    InvalidState,
    #[error("the transaction before this one has not ended yet")]
    Concurrent,
    #[error("the partition is not in the transaction")]
    NotInTransaction,
    #[error("there is no such transactional id")]
    NotFound,
    #[error("the coordinator is still reading this transactional id")]
    Loading,
    #[error("the coordinator is not available")]
    NotAvailable,
    #[error("this is not the coordinator of the transactional id")]
    NotCoordinator,
}

/// See the module. What is stored of it is all of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// Epoch -1 before it is told to anybody.
    pub producer: Producer,
    /// The id before this one, -1 if there was none.
    pub previous_id: i64,
    /// The id that the producer has after the transaction, -1 if it keeps its own.
    pub next_id: i64,
    /// The epoch that the producer had when it last asked for another one, -1 if it did not say.
    pub last_epoch: i16,
    pub timeout_ms: i32,
    pub phase: Phase,
    pub partitions: BTreeSet<(StrBytes, i32)>,
    /// Milliseconds since the epoch, -1 before the first one.
    pub started_ms: i64,
    pub updated_ms: i64,
    /// Its end was asked for in the newer protocol.
    pub raises_epoch: bool,
}

/// What becomes of an initialization.
#[derive(Debug, PartialEq, Eq)]
pub enum Initialization {
    /// The producer may begin, once this is stored.
    Done(Transaction),
    /// Another one is in a transaction, which has to be aborted first.
    Fences(Transaction),
}

/// What becomes of an end.
#[derive(Debug, PartialEq, Eq)]
pub enum End {
    /// It has ended like this before.
    Done,
    Decided(Transaction),
}

type Result<T> = std::result::Result<T, TransactionError>;

fn is_used_up(epoch: i16) -> bool {
    epoch >= EPOCH_MAX
}

impl Transaction {
    /// A transactional id that nobody has used.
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
            raises_epoch: false,
        }
    }

    /// Whether the next step may need a producer id that nobody has.
    pub fn wants_id(&self) -> bool {
        is_used_up(self.producer.epoch)
    }

    /// A producer begins, or goes on after an error and says who it was (KIP-360). `fresh_id`: what
    /// [`wants_id`](Self::wants_id) asked for.
    pub fn initialize(
        &self,
        timeout_ms: i32,
        was: Option<Producer>,
        fresh_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Initialization> {
        let is_known = |was: Producer| {
            self.producer.epoch == NO_EPOCH
                || was.id == self.producer.id
                || was.id == self.previous_id && is_used_up(was.epoch)
        };
        if !was.is_none_or(is_known) {
            return Err(TransactionError::Fenced);
        }
        match self.phase {
            Phase::PrepareCommit | Phase::PrepareAbort => return Err(TransactionError::Concurrent),
            Phase::Ongoing => return Ok(Initialization::Fences(self.fenced(now_ms))),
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
        if let Some(fresh_id) = fresh_id.filter(|_| was.is_none_or(|was| was.epoch == epoch)) {
            return Ok(Initialization::Done(Transaction {
                producer: Producer { id: fresh_id, epoch: 0 },
                previous_id: id,
                last_epoch: was.map_or(NO_EPOCH, |_| epoch),
                ..begun
            }));
        }
        let raised = epoch.checked_add(1).ok_or(TransactionError::Fenced)?;
        let (epoch, last_epoch) = match was.map(|was| was.epoch) {
            None => (raised, NO_EPOCH),
            Some(was) if epoch == NO_EPOCH || was == epoch => (raised, epoch),
            // It asks again: the answer was lost.
            Some(was) if was == self.last_epoch => (epoch, self.last_epoch),
            Some(_) => return Err(TransactionError::Fenced),
        };
        Ok(Initialization::Done(Transaction { producer: Producer { id, epoch }, last_epoch, ..begun }))
    }

    /// Aborted in spite of its producer, which is refused from now on.
    pub fn fenced(&self, now_ms: i64) -> Transaction {
        let Producer { id, epoch } = self.producer;
        Transaction {
            producer: Producer { id, epoch: epoch.saturating_add(1) },
            last_epoch: NO_EPOCH,
            phase: Phase::PrepareAbort,
            updated_ms: now_ms,
            next_id: NONE,
            raises_epoch: false,
            ..self.clone()
        }
    }

    fn check(&self, producer: Producer) -> Result<()> {
        match producer {
            Producer { id, .. } if id != self.producer.id => Err(TransactionError::UnknownProducer),
            Producer { epoch, .. } if epoch != self.producer.epoch => Err(TransactionError::Fenced),
            _ if self.phase.is_prepared() => Err(TransactionError::Concurrent),
            _ => Ok(()),
        }
    }

    /// The producer is about to write to `partitions`. None: they are in the transaction already.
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
        // Copies: a slice would keep its whole request in memory for as long as the transaction lasts.
        next.partitions.extend(
            partitions.iter().map(|(topic, index)| (StrBytes::from_string(topic.to_string()), *index)),
        );
        if !is_ongoing {
            next.started_ms = now_ms;
        }
        Ok(Some(next))
    }

    /// Whether what the producer writes to `partition` is in its transaction.
    pub fn verify(&self, producer: Producer, partition: &(StrBytes, i32)) -> Result<()> {
        self.check(producer)?;
        let is_in = self.phase == Phase::Ongoing && self.partitions.contains(partition);
        if is_in { Ok(()) } else { Err(TransactionError::NotInTransaction) }
    }

    /// The producer commits or aborts. `raises_epoch`: in the newer protocol.
    pub fn end(
        &self,
        producer: Producer,
        commits: bool,
        raises_epoch: bool,
        fresh_id: Option<i64>,
        now_ms: i64,
    ) -> Result<End> {
        let is_repeated = raises_epoch && self.has_told_since(producer);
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
            phase if is_repeated || !raises_epoch => {
                return if ended_so(phase) { Ok(End::Done) } else { Err(TransactionError::InvalidState) };
            }
            // Nothing was written; the producer gets another epoch all the same.
            _ if !commits => (),
            _ => return Err(TransactionError::InvalidState),
        }
        let mut next = Transaction {
            phase: Phase::prepared(commits),
            updated_ms: now_ms,
            next_id: NONE,
            raises_epoch,
            ..self.clone()
        };
        if raises_epoch {
            next.last_epoch = self.producer.epoch;
            next.producer.epoch = self.producer.epoch.saturating_add(1);
            next.next_id = fresh_id.unwrap_or(NONE);
        }
        if self.phase != Phase::Ongoing {
            next.started_ms = now_ms;
        }
        Ok(End::Decided(next))
    }

    /// Whether `producer` is who this one was before its last end: it has not heard the answer.
    fn has_told_since(&self, producer: Producer) -> bool {
        // One that was fenced has no epoch to be known by.
        let is_last = self.last_epoch != NO_EPOCH && producer.epoch == self.last_epoch;
        let id = if self.producer.epoch == 0 { self.previous_id } else { self.producer.id };
        is_last && producer.id == id && self.phase != Phase::Ongoing && self.phase != Phase::Empty
    }

    /// All markers are written.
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

    /// Who the producer is after a decided end.
    pub fn successor(&self) -> Producer {
        if self.phase.is_prepared() { self.completed(self.updated_ms).producer } else { self.producer }
    }

    /// Whether it has taken longer than its producer wanted.
    pub fn is_overdue(&self, now_ms: i64) -> bool {
        self.phase == Phase::Ongoing && self.started_ms.saturating_add(i64::from(self.timeout_ms)) < now_ms
    }

    /// Whether nobody has used it for so long.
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

    fn ended(transaction: &Transaction, commits: bool, raises_epoch: bool) -> Transaction {
        match transaction.end(transaction.producer, commits, raises_epoch, None, 20).unwrap() {
            End::Decided(decided) => decided.completed(30),
            End::Done => panic!("it has not ended before"),
        }
    }

    fn initialized(transaction: &Transaction, was: Option<Producer>) -> Result<Producer> {
        let fresh_id = transaction.wants_id().then_some(99);
        transaction.initialize(100, was, fresh_id, 40).map(|outcome| match outcome {
            Initialization::Done(next) => next.producer,
            Initialization::Fences(next) => panic!("{next:?}"),
        })
    }

    #[test]
    fn each_initialization_raises_the_epoch_and_one_who_says_who_it_was_is_told_again() {
        let new = Transaction::new(7, 0);
        assert_eq!(initialized(&new, None), Ok(Producer { id: 7, epoch: 0 }));
        assert_eq!(initialized(&begun(3), None), Ok(Producer { id: 7, epoch: 4 }));
        let was = |epoch| Some(Producer { id: 7, epoch });
        let Ok(Initialization::Done(next)) = begun(3).initialize(100, was(3), None, 0) else { panic!() };
        assert_eq!((next.producer.epoch, next.last_epoch), (4, 3));
        assert_eq!(initialized(&next, was(3)), Ok(next.producer), "its answer was lost");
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
        assert_eq!(initialized(&next, Some(last.producer)), Ok(next.producer), "its answer was lost");
        let last = ongoing(EPOCH_MAX);
        let Ok(End::Decided(decided)) = last.end(last.producer, true, true, Some(99), 0) else { panic!() };
        assert_eq!(decided.producer, Producer { id: 7, epoch: i16::MAX }, "for the markers");
        assert_eq!(decided.successor(), Producer { id: 99, epoch: 0 });
        let next = decided.completed(0);
        assert_eq!(next.end(last.producer, true, true, None, 0), Ok(End::Done), "its answer was lost");
    }

    #[test]
    fn one_in_a_transaction_is_fenced_first() {
        let Ok(Initialization::Fences(next)) = ongoing(3).initialize(100, None, None, 0) else { panic!() };
        assert_eq!((next.phase, next.producer.epoch), (Phase::PrepareAbort, 4));
        assert_eq!(next.partitions.len(), 1);
        assert_eq!(next.initialize(100, None, None, 0), Err(TransactionError::Concurrent));
        assert_eq!(initialized(&next.completed(0), None), Ok(Producer { id: 7, epoch: 5 }));
    }

    #[test]
    fn partitions_are_added_once_and_by_the_producer_alone() {
        let transaction = ongoing(3);
        let producer = transaction.producer;
        assert_eq!(transaction.add(producer, &[partition(0)], 50), Ok(None));
        let more = transaction.add(producer, &[partition(0), partition(1)], 50).unwrap().unwrap();
        assert_eq!((more.partitions.len(), more.started_ms, more.updated_ms), (2, 10, 50));
        assert_eq!(more.verify(producer, &partition(1)), Ok(()));
        assert_eq!(more.verify(producer, &partition(2)), Err(TransactionError::NotInTransaction));
        let old = Producer { epoch: 2, ..producer };
        assert_eq!(more.add(old, &[partition(0)], 50), Err(TransactionError::Fenced));
        let other = Producer { id: 8, ..producer };
        assert_eq!(more.add(other, &[partition(0)], 50), Err(TransactionError::UnknownProducer));
    }

    /// Kafka's table for both protocols (`TransactionCoordinator`): the answer to an end at the producer's epoch, and at the
    /// one before.
    #[test]
    fn an_end_is_answered_as_by_kafka_in_every_phase() {
        use TransactionError::{Concurrent, Fenced, InvalidState};
        let decided = |outcome| match outcome {
            Ok(End::Decided(_)) => Ok("decided"),
            Ok(End::Done) => Ok("done"),
            Err(error) => Err(error),
        };
        let answers = |transaction: &Transaction, raises_epoch| {
            let Producer { id, epoch } = transaction.producer;
            let ask = |commits, epoch| {
                decided(transaction.end(Producer { id, epoch }, commits, raises_epoch, None, 0))
            };
            [ask(true, epoch), ask(false, epoch), ask(true, epoch - 1), ask(false, epoch - 1)]
        };
        let (done, new) = (Ok("done"), Ok("decided"));
        let (state, fenced) = (Err(InvalidState), Err(Fenced));
        for (raises_epoch, phase, expected) in [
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
            assert_eq!(answers(&transaction, raises_epoch), expected, "{phase:?}, {raises_epoch}");
        }
    }

    #[test]
    fn the_newer_protocol_raises_the_epoch_with_every_end() {
        let transaction = ongoing(5);
        assert_eq!(ended(&transaction, true, false).producer.epoch, 5);
        let next = ended(&transaction, true, true);
        assert_eq!((next.producer.epoch, next.last_epoch, next.phase), (6, 5, Phase::CompleteCommit));
        assert!(next.partitions.is_empty());
    }

    #[test]
    fn time_is_up_for_the_slow_and_for_the_idle() {
        let transaction = ongoing(0);
        assert!(!transaction.is_overdue(110) && transaction.is_overdue(111));
        assert!(!transaction.is_expired(i64::MAX, 0));
        let idle = ended(&transaction, false, false);
        assert!(!idle.is_expired(129, 100) && idle.is_expired(130, 100));
    }
}
