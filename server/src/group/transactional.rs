//! Offsets that are committed in a transaction: they count once its marker is in the partition of the offsets topic, or never.
//!
//! From the moment at which a commit is accepted until then they are unstable: a consumer that takes over their partitions may
//! ask to wait for them (KIP-447), and would read something twice otherwise.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::PartitionId;
use thalweg_engine::log::TransactionPass;
use thalweg_engine::reactor::sync::{OneshotReceiver, oneshot};

use super::action::{GroupError, Identity, StoreError};
use super::call::{Commit, Naming, at_home, check_offsets, entry_of, locate, settled};
use super::coordinator::{happen, settle_offset};
use super::home::{Effect, Home, Readiness, Slot, Writer};
use super::member::own;
use super::offsets::CommittedOffset;
use crate::budget::{Charge, Claimant, MemoryBudget};
use crate::shard::ServerShard;
use crate::transaction::{self, Producer, TransactionError};

/// Names one commit among those of a home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CommitNumber(u64);

/// An offset that waits for the end of its transaction.
struct OpenOffset {
    commit: CommitNumber,
    slot: Rc<Slot>,
    topic: StrBytes,
    partition: i32,
    committed: CommittedOffset,
    /// Where its record is; None until it is stored.
    at: Option<i64>,
}

/// What open transactions have committed in one home.
pub(super) struct OpenOffsets {
    by_producer: RefCell<HashMap<i64, Vec<OpenOffset>>>,
    /// Transactions that ended while the home was being read: the reader may have missed their markers.
    ended: RefCell<Vec<(i64, bool)>>,
    numbers: Cell<u64>,
    /// Of all that wait. A partition that is committed again waits again.
    charge: Charge,
}

/// What an offset takes in memory while it waits.
fn open_bytes(topic: &str, committed: &CommittedOffset) -> usize {
    topic.len() + committed.bytes()
}

impl OpenOffsets {
    pub fn new(budget: &MemoryBudget) -> OpenOffsets {
        OpenOffsets {
            by_producer: RefCell::default(),
            ended: RefCell::default(),
            numbers: Cell::new(0),
            charge: Charge::new(&budget.open_transactions),
        }
    }

    fn number(&self) -> CommitNumber {
        self.numbers.set(self.numbers.get() + 1);
        CommitNumber(self.numbers.get())
    }

    fn charge(&self, topic: &str, committed: &CommittedOffset) {
        self.charge.set(self.charge.get() + open_bytes(topic, committed));
    }

    fn release(&self, topic: &str, committed: &CommittedOffset) {
        self.charge.set(self.charge.get() - open_bytes(topic, committed));
    }

    /// Takes up an offset that a start has found without a marker.
    pub fn found(
        &self,
        slot: &Rc<Slot>,
        producer_id: i64,
        (topic, partition): (&str, i32),
        open: (CommittedOffset, i64),
    ) {
        let topic = StrBytes::from_string(topic.to_owned());
        slot.group.borrow_mut().offsets_mut().begin(&topic, partition);
        let (slot, (committed, at)) = (Rc::clone(slot), open);
        self.charge(&topic, &committed);
        let open = OpenOffset { commit: self.number(), slot, topic, partition, committed, at: Some(at) };
        self.by_producer.borrow_mut().entry(producer_id).or_default().push(open);
    }

    /// Partitions of a group of which an offset waits.
    pub fn of_group(&self, slot: &Rc<Slot>) -> HashSet<(StrBytes, i32)> {
        let all = self.by_producer.borrow();
        let of_group = all.values().flatten().filter(|open| Rc::ptr_eq(&open.slot, slot));
        of_group.map(|open| (open.topic.clone(), open.partition)).collect()
    }

    /// The records of a commit are stored, or could not be.
    pub fn settle(&self, shard: &ServerShard, commit: CommitNumber, result: Result<i64, StoreError>) {
        let mut all = self.by_producer.borrow_mut();
        let mine = |open: &OpenOffset| open.commit == commit;
        let Some(offsets) = all.values_mut().find(|offsets| offsets.iter().any(mine)) else { return };
        match result {
            Ok(at) => offsets.iter_mut().filter(|open| mine(open)).for_each(|open| open.at = Some(at)),
            Err(_) => {
                for open in offsets.extract_if(.., |open| mine(open)) {
                    self.release(&open.topic, &open.committed);
                    settle_offset(shard, &open.slot, &open.topic, open.partition, None);
                }
            }
        }
        all.retain(|_, offsets| !offsets.is_empty());
    }
}

/// In whose transaction offsets are committed.
#[derive(Debug, Clone)]
pub struct Transactional {
    pub id: StrBytes,
    pub producer: Producer,
    /// The newer protocol: nobody has announced the group before.
    pub raises_epoch: bool,
}

/// Why offsets are not committed in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransactionalFault {
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

/// Commits offsets in a transaction, all of them or none; they are stored when it returns.
///
/// # Errors
/// Why none is.
pub async fn commit_in_transaction(
    shard: &Rc<ServerShard>,
    group: StrBytes,
    who: Identity,
    writer: Transactional,
    offsets: Vec<Commit>,
) -> Result<(), TransactionalFault> {
    let home = locate(shard, &group, Naming::Any)?;
    let Transactional { id, producer, raises_epoch } = writer;
    let pass = if raises_epoch {
        transaction::ask_for_group(shard, id, producer, &group).await?;
        Some(TransactionPass::BY_EPOCH)
    } else {
        transaction::join(shard, id, producer, &[home], false).await?.pop().flatten()
    };
    let _long = shard.mesh().long_call(shard.owning_shard(home)).await;
    let work = async move |there: Rc<ServerShard>, home: Rc<Home>| {
        let writer = Writer { producer, pass };
        match commit_here(&there, &home, &group, &who, writer, offsets)? {
            Some(stored) => settled(stored).await,
            None => Ok(()),
        }
    };
    Ok(at_home(shard, home, work).await?)
}

fn commit_here(
    shard: &Rc<ServerShard>,
    home: &Rc<Home>,
    group: &str,
    who: &Identity,
    writer: Writer,
    offsets: Vec<Commit>,
) -> Result<Option<OneshotReceiver<Result<(), StoreError>>>, GroupError> {
    let slot = shard.groups.slot_or_new(shard, home, group)?;
    happen(shard, home, &slot, |group, _, _| group.check_transactional_commit(who))?;
    if offsets.is_empty() {
        return Ok(None);
    }
    let entry = entry_of(home, group, &offsets)?;
    check_offsets(shard, &slot, &offsets)?;
    let bytes = offsets.iter().map(|(topic, _, committed)| open_bytes(topic, committed)).sum();
    if !shard.budget.open_transactions.admits(Claimant::Established, bytes, group, shard.io.recent()) {
        return Err(GroupError::NotAvailable);
    }
    let commit = home.open.number();
    {
        let mut all = home.open.by_producer.borrow_mut();
        let open = all.entry(writer.producer.id).or_default();
        for (topic, partition, committed) in offsets {
            // A copy: a slice would keep its whole request in memory.
            let topic = own(&topic);
            home.open.charge(&topic, &committed);
            shard.groups.begin_offset(&slot, &topic, partition);
            open.push(OpenOffset { commit, slot: Rc::clone(&slot), topic, partition, committed, at: None });
        }
    }
    let (done, stored) = oneshot();
    home.write_for(shard, Some(writer), &entry, Effect::Opened { commit, done });
    Ok(Some(stored))
}

/// The marker of a producer's transaction is in `partition`: what it committed there counts now, or never.
pub fn end_transaction(shard: &ServerShard, partition: PartitionId, producer_id: i64, commits: bool) {
    let Some(home) = shard.groups.known_home(partition) else { return };
    if home.readiness.get() == Readiness::Loading {
        return home.open.ended.borrow_mut().push((producer_id, commits));
    }
    end_here(shard, &home, producer_id, commits);
}

fn end_here(shard: &ServerShard, home: &Home, producer_id: i64, commits: bool) {
    let offsets = home.open.by_producer.borrow_mut().remove(&producer_id).unwrap_or_default();
    for OpenOffset { slot, topic, partition, committed, at, .. } in offsets {
        home.open.release(&topic, &committed);
        let counts = at.filter(|_| commits).map(|at| (committed, at));
        settle_offset(shard, &slot, &topic, partition, counts);
    }
}

/// Once the groups of a home are known: what ended meanwhile.
pub(super) fn catch_up(shard: &ServerShard, home: &Home) {
    for (producer_id, commits) in home.open.ended.take() {
        end_here(shard, home, producer_id, commits);
    }
}
