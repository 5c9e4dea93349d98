//! Simulates a transactional id under faults: crashes between any two steps of a commit or abort over several
//! partitions, producers that fence each other, delayed batches, and timeouts that race with commits.
//!
//! The partitions model the engine's handling of markers and epochs. After a crash the state is decoded from
//! its record, as at startup.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_sim::Prng;

use super::record::{decode_value, encoded};
use super::state::{End, Initialization, Phase, Transaction, TransactionError};
use crate::producer::Producer;

const PARTITIONS: usize = 4;

/// The model of one partition.
#[derive(Default)]
struct Partition {
    epochs: BTreeMap<i64, i16>,
    /// Batches of open transactions, by producer id.
    open: BTreeMap<i64, Vec<u64>>,
    committed: BTreeSet<u64>,
}

impl Partition {
    /// Appends a batch of a producer's transaction. Returns false if its epoch is stale.
    fn append(&mut self, producer: Producer, transaction: u64) -> bool {
        let epoch = self.epochs.entry(producer.id).or_insert(producer.epoch);
        if producer.epoch < *epoch {
            return false;
        }
        *epoch = producer.epoch;
        self.open.entry(producer.id).or_default().push(transaction);
        true
    }

    fn mark(&mut self, producer: Producer, commits: bool) {
        let epoch = self.epochs.entry(producer.id).or_insert(producer.epoch);
        if producer.epoch < *epoch {
            return;
        }
        *epoch = producer.epoch;
        let batches = self.open.remove(&producer.id).unwrap_or_default();
        if commits {
            self.committed.extend(batches);
        }
    }
}

/// A batch in flight.
struct Sent {
    producer: Producer,
    transaction: u64,
    partition: usize,
}

/// A producer that uses the transactional id.
#[derive(Default)]
struct Client {
    producer: Option<Producer>,
    transaction: u64,
    /// The partitions in which the producer's transaction has an acknowledged batch.
    wrote: BTreeSet<usize>,
}

struct World {
    prng: Prng,
    now_ms: i64,
    /// The last stored record.
    stored: Option<Vec<u8>>,
    state: Option<Transaction>,
    /// Partitions that still need a marker.
    marking: Vec<usize>,
    partitions: [Partition; PARTITIONS],
    clients: [Client; 2],
    late: Vec<Sent>,
    next_transaction: u64,
    next_id: i64,
    /// The transactions that were acknowledged as committed or aborted, and the partitions that they wrote to.
    committed: BTreeMap<u64, BTreeSet<usize>>,
    aborted: BTreeSet<u64>,
}

fn name(partition: usize) -> (StrBytes, i32) {
    (StrBytes::from_static_str("t"), i32::try_from(partition).unwrap())
}

impl World {
    fn new(seed: u64) -> World {
        World {
            prng: Prng::new(seed),
            now_ms: 0,
            stored: None,
            state: None,
            marking: Vec::new(),
            partitions: Default::default(),
            clients: Default::default(),
            late: Vec::new(),
            next_transaction: 1,
            next_id: 100,
            committed: BTreeMap::new(),
            aborted: BTreeSet::new(),
        }
    }

    fn store(&mut self, next: Transaction) {
        self.stored = Some(encoded(&next));
        if next.phase.is_prepared() {
            self.marking = next.partitions.iter().map(|(_, index)| *index as usize).collect();
        }
        self.state = Some(next);
        self.complete_if_marked();
    }

    fn complete_if_marked(&mut self) {
        if self.marking.is_empty()
            && let Some(state) = self.state.as_ref().filter(|state| state.phase.is_prepared())
        {
            let completed = state.completed(self.now_ms);
            self.store(completed);
        }
    }

    /// Loses all state that was not stored, and restarts the completion of a decided transaction.
    fn crash(&mut self) {
        self.state = self.stored.as_deref().map(|stored| decode_value(stored).unwrap());
        self.marking.clear();
        if let Some(state) = self.state.clone() {
            self.store(state);
        }
    }

    fn mark_one(&mut self) {
        if self.marking.is_empty() {
            return;
        }
        let at = self.prng.below(self.marking.len() as u64) as usize;
        let partition = self.marking.swap_remove(at);
        let state = self.state.as_ref().unwrap();
        let (producer, commits) = (state.producer, state.phase == Phase::PrepareCommit);
        self.partitions[partition].mark(producer, commits);
        self.complete_if_marked();
    }

    fn initialize(&mut self, client: usize) {
        let state = self.state.get_or_insert_with(|| Transaction::new(7, 0)).clone();
        self.next_id += 1;
        let fresh_id = state.needs_new_id().then_some(self.next_id);
        match state.initialize(50, None, fresh_id, self.now_ms) {
            Ok(Initialization::Done(next)) => {
                let transaction = self.next_transaction;
                self.next_transaction += 1;
                self.clients[client] =
                    Client { producer: Some(next.producer), transaction, wrote: BTreeSet::new() };
                self.store(next);
            }
            Ok(Initialization::Fences) => self.store(state.fenced(true, fresh_id, self.now_ms)),
            Err(error) => assert_eq!(error, TransactionError::Concurrent),
        }
    }

    fn send(&mut self, client: usize) {
        let Client { producer: Some(producer), transaction, .. } = self.clients[client] else { return };
        let sent = Sent { producer, transaction, partition: self.prng.below(PARTITIONS as u64) as usize };
        if self.prng.below(4) == 0 {
            return self.late.push(sent);
        }
        let partition = sent.partition;
        if self.receive(&sent) && self.clients[client].transaction == transaction {
            self.clients[client].wrote.insert(partition);
        }
    }

    /// Handles a Produce of transaction version 2: adds the partition to the transaction, then appends the batch.
    fn receive(&mut self, sent: &Sent) -> bool {
        let Some(state) = &self.state else { return false };
        match state.add(sent.producer, &[name(sent.partition)], self.now_ms) {
            Ok(Some(next)) => self.store(next),
            Ok(None) => (),
            Err(_) => return false,
        }
        self.partitions[sent.partition].append(sent.producer, sent.transaction)
    }

    fn end(&mut self, client: usize) {
        let Client { producer: Some(producer), transaction, .. } = self.clients[client] else { return };
        let (Some(state), commits) = (self.state.clone(), self.prng.below(3) > 0) else { return };
        self.next_id += 1;
        let fresh_id = state.needs_new_id().then_some(self.next_id);
        let successor = match state.end(producer, commits, true, fresh_id, self.now_ms) {
            Ok(End::Decided(next)) => {
                let successor = next.successor();
                self.store(next);
                successor
            }
            // The coordinator has already aborted the transaction.
            Ok(End::Done) => {
                assert!(!commits, "a commit is never repeated here");
                state.successor()
            }
            Err(TransactionError::Fenced | TransactionError::UnknownProducer) => {
                self.clients[client].producer = None;
                return;
            }
            Err(_) => return,
        };
        let wrote = std::mem::take(&mut self.clients[client].wrote);
        if commits {
            self.committed.insert(transaction, wrote);
        } else {
            self.aborted.insert(transaction);
        }
        self.clients[client].transaction = self.next_transaction;
        self.clients[client].producer = Some(successor);
        self.next_transaction += 1;
    }

    fn step(&mut self) {
        self.now_ms += self.prng.below(5) as i64;
        let client = self.prng.below(2) as usize;
        match self.prng.below(40) {
            0 => self.crash(),
            1 => self.initialize(client),
            2 => {
                if let Some(next) = self
                    .state
                    .as_ref()
                    .filter(|state| state.is_timed_out(self.now_ms))
                    .map(|s| s.fenced(true, None, self.now_ms))
                {
                    self.store(next);
                }
            }
            3..=8 => {
                if !self.late.is_empty() {
                    let at = self.prng.below(self.late.len() as u64) as usize;
                    let sent = self.late.swap_remove(at);
                    self.receive(&sent);
                }
            }
            9..=24 => self.mark_one(),
            25..=35 => self.send(client),
            _ => self.end(client),
        }
        self.check();
    }

    fn check(&self) {
        let decided = self.state.as_ref().filter(|state| state.phase.is_prepared());
        for (transaction, wrote) in &self.committed {
            for partition in wrote {
                let is_seen = self.partitions[*partition].committed.contains(transaction);
                let is_coming = decided.is_some() && self.marking.contains(partition);
                assert!(
                    is_seen || is_coming,
                    "{transaction} was committed, and {partition} does not have it"
                );
            }
        }
        for (index, partition) in self.partitions.iter().enumerate() {
            for transaction in &partition.committed {
                assert!(!self.aborted.contains(transaction), "{transaction} was aborted, and is in {index}");
            }
        }
    }
}

#[test]
fn a_transaction_is_visible_atomically() {
    use thalweg_runtime::testing::{Seeds, assert_coverage};
    let seeds = Seeds {
        package: env!("CARGO_PKG_NAME"),
        test: "transaction::simulation",
        variable: "TRANSACTION_SEED",
        count: 400,
    };
    let committed = seeds.run(|seed| {
        let mut world = World::new(seed);
        (0..400).for_each(|_| world.step());
        while !world.marking.is_empty() {
            world.mark_one();
        }
        world.check();
        world.committed.values().filter(|wrote| !wrote.is_empty()).count()
    });
    assert_coverage("committed transactions", 1.0, committed.into_iter());
}
