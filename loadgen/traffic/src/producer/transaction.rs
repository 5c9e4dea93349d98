//! A producer's transactions: AddPartitionsToTxn before the first batch, and EndTxn once every batch is acknowledged.
//!
//! The requests use a separate connection, one at a time. A request without a response is retried, which is
//! safe because both are idempotent.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use super::Assignment;
use super::flight::InFlight;
use crate::connection::{Connection, Frames};
use crate::ledger::TransactionEntry;
use crate::plan::ProducerId;
use crate::route::{Cause, Disruption, Router};
use crate::wire::request::{self, Member};
use crate::wire::{error, response};

const PAUSE: Duration = Duration::from_millis(20);
/// A timeout is needed because a coordinator that loses power or its network does not close its connections.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Identity and coordinator of a transactional producer.
#[derive(Debug, Clone)]
pub struct Transactional {
    pub id: String,
    pub coordinator: SocketAddr,
}

pub struct Transactions {
    assignment: Assignment,
    flight: Rc<InFlight>,
    transactional: Transactional,
    producer: ProducerId,
    connection: Option<(Connection, Frames)>,
    /// Records the pauses caused by coordinator changes.
    router: Router,
    correlation: i32,
    /// The number of the current transaction.
    number: u64,
    /// Which of the producer's partitions are in the current transaction; none before it has begun.
    included: Vec<bool>,
    records: u64,
    /// When the current transaction got its first batch, and its latest.
    filled_ns: (u64, u64),
}

impl Transactions {
    pub fn new(assignment: Assignment, flight: Rc<InFlight>, producer: ProducerId) -> Option<Transactions> {
        let transactional = assignment.plan.transactional.get(assignment.number as usize)?.clone();
        Some(Transactions {
            router: assignment.router(&[]),
            assignment,
            flight,
            transactional,
            producer,
            connection: None,
            correlation: 0,
            number: 0,
            included: Vec::new(),
            records: 0,
            filled_ns: (0, 0),
        })
    }

    pub fn id(&self) -> &str {
        &self.transactional.id
    }

    pub fn is_open(&self) -> bool {
        !self.included.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.records >= self.assignment.plan.traffic.transaction_records
    }

    pub fn note(&mut self, records: u32) {
        let now = self.assignment.plan.clock.now();
        self.filled_ns = (if self.records == 0 { now } else { self.filled_ns.0 }, now);
        self.records += u64::from(records);
    }

    fn member(&self) -> Member<'_> {
        let ProducerId { id, epoch } = self.producer;
        Member { transactional_id: &self.transactional.id, producer_id: id, producer_epoch: epoch }
    }

    /// Adds the next batch's partition to the transaction, along with the partitions that the rest of the
    /// transaction will reach if its batches are full.
    pub async fn include(&mut self, target: usize, batch_records: u32) -> io::Result<()> {
        let count = self.assignment.partitions.len();
        if self.included.get(target) == Some(&true) {
            return Ok(());
        }
        if !self.is_open() {
            (self.included, self.records) = (vec![false; count], 0);
            self.number += 1;
        }
        let left = self.assignment.plan.traffic.transaction_records.saturating_sub(self.records);
        let ahead = left.div_ceil(u64::from(batch_records)).clamp(1, count as u64) as usize;
        let next = (target..target + ahead).map(|at| at % count).filter(|at| !self.included[*at]);
        let fresh: BTreeSet<usize> = next.collect();
        let plan = self.assignment.plan.clone();
        let mut topics: BTreeMap<usize, Vec<i32>> = BTreeMap::new();
        for at in &fresh {
            let placed = &plan.placed[self.assignment.partitions[*at] as usize];
            topics.entry(placed.topic).or_default().push(placed.partition);
        }
        let topics: Vec<_> = topics.into_iter().map(|(topic, p)| (plan.topics[topic].as_str(), p)).collect();
        self.ask(
            |asking, correlation| request::add_partitions_to_txn(correlation, &asking.member(), &topics),
            true,
        )
        .await?;
        self.assignment.stats.borrow_mut().transaction_markers += fresh.len() as u64;
        fresh.into_iter().for_each(|at| self.included[at] = true);
        Ok(())
    }

    /// Commits or aborts the transaction, and records its acknowledged batches in the ledger.
    pub async fn end(&mut self) -> io::Result<()> {
        let traffic = &self.assignment.plan.traffic;
        let commits = traffic.abort_every == 0 || !self.number.is_multiple_of(traffic.abort_every);
        let producer = self.assignment.number;
        let batches = self.flight.in_transaction.take();
        let mut transaction = TransactionEntry { producer, number: self.number, committed: None, batches };
        if let Some(ledger) = &self.assignment.plan.ledger {
            ledger.open_transaction(&transaction)?;
        }
        let asked = self.assignment.plan.clock.now();
        self.ask(|asking, correlation| request::end_txn(correlation, &asking.member(), commits), false)
            .await?;
        let took = self.assignment.plan.clock.now() - asked;
        transaction.committed = Some(commits);
        if let Some(ledger) = &self.assignment.plan.ledger {
            ledger.end_transaction(&transaction)?;
        }
        if let Some(window) = self.assignment.plan.window.get().filter(|window| asked >= window.start_ns) {
            let mut stats = self.assignment.stats.borrow_mut();
            stats.transaction_fill.record(self.filled_ns.1 - self.filled_ns.0, 1);
            if window.contains(asked) {
                stats.commit.record(took, 1);
                stats.window_transactions += 1;
            }
        }
        self.assignment.transacted.borrow_mut().push(transaction);
        self.included.clear();
        Ok(())
    }

    /// Sends a request to the coordinator, and retries it after a retriable error or a lost connection.
    async fn ask(
        &mut self,
        request: impl Fn(&Self, i32) -> Vec<u8>,
        adds_partitions: bool,
    ) -> io::Result<()> {
        loop {
            self.correlation = self.correlation.wrapping_add(1);
            let bytes = request(self, self.correlation);
            let since_ns = self.assignment.plan.clock.now();
            let response =
                tokio::time::timeout(RESPONSE_TIMEOUT, self.call_once(bytes, adds_partitions)).await;
            let code = match response.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
                Ok(code) => code,
                Err(e) if e.kind() == io::ErrorKind::InvalidData => return Err(e),
                Err(_lost) => {
                    if let Some((connection, _)) = self.connection.take() {
                        connection.close();
                    }
                    error::NETWORK_EXCEPTION
                }
            };
            match code {
                error::NONE => {
                    self.router.resume(self.assignment.plan.clock.now());
                    return Ok(());
                }
                error::COORDINATOR_NOT_AVAILABLE | error::NOT_COORDINATOR | error::NETWORK_EXCEPTION => {
                    self.router.pause(&Disruption {
                        cause: Cause::Refused(code),
                        partitions: Vec::new(),
                        since_ns,
                    });
                    self.follow_coordinator().await;
                }
                error::COORDINATOR_LOAD_IN_PROGRESS
                | error::CONCURRENT_TRANSACTIONS
                | error::UNKNOWN_TOPIC_OR_PARTITION => tokio::time::sleep(PAUSE).await,
                code => {
                    let text = format!("transaction request failed: {} ({code})", error::name(code));
                    return Err(io::Error::new(io::ErrorKind::InvalidData, text));
                }
            }
        }
    }

    async fn follow_coordinator(&mut self) {
        tokio::time::sleep(PAUSE).await;
        let found = self.assignment.plan.leaders.coordinator(&self.transactional.id).await;
        if let Some(coordinator) = found.filter(|found| *found != self.transactional.coordinator) {
            self.transactional.coordinator = coordinator;
            self.connection = None;
        }
    }

    async fn call_once(&mut self, request: Vec<u8>, adds_partitions: bool) -> io::Result<i16> {
        if self.connection.is_none() {
            let (coordinator, access) = (self.transactional.coordinator, &self.assignment.plan.access);
            let connection =
                Connection::open(self.assignment.plan.traffic.driver, coordinator, access).await?;
            let frames = connection.frames();
            self.connection = Some((connection, frames));
        }
        let Some((connection, frames)) = &mut self.connection else { unreachable!("it was just opened") };
        let length = request.len();
        connection.send(request, 0..length).await.0?;
        let Some(frame) = frames.next().await? else { return Err(io::ErrorKind::ConnectionReset.into()) };
        let unreadable = |e| io::Error::new(io::ErrorKind::InvalidData, format!("transaction response: {e}"));
        let (_, mut decoder) = response::correlation(frame).map_err(unreadable)?;
        let code = match adds_partitions {
            true => response::partition_error(&mut decoder),
            false => response::error_code(&mut decoder),
        };
        code.map_err(unreadable)
    }
}
