//! The space that all shards have claimed on one file system, and that a sample of its free space may not show yet.
//!
//! A shard claims bytes before it checks what is left, so two shards never both get the last free bytes.
//! Appends draw on a credit that the shard claims in blocks, so they only read the shared count, which
//! changes once per block.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::budget::Device;
use super::pulse::Pulse;

/// An atomic counter, aligned to prevent false sharing.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Counter(AtomicU64);

/// Byte counts since startup. A sample of the free space misses the current `claimed`, minus the value of
/// `settled` when its query began.
#[derive(Debug, Default)]
pub struct Ledger {
    claimed: Counter,
    settled: Counter,
    /// The number of [`InodeLoan`]s.
    inode_loans: AtomicU64,
    /// The file system's budget for background I/O has the same sharers.
    pub(super) device: Arc<Device>,
    pub(super) pulse: Arc<Pulse>,
}

impl Ledger {
    pub fn claimed(&self) -> u64 {
        self.claimed.0.load(Ordering::SeqCst)
    }

    pub fn settled(&self) -> u64 {
        self.settled.0.load(Ordering::SeqCst)
    }

    pub fn has_inode_loans(&self) -> bool {
        self.inode_loans.load(Ordering::SeqCst) > 0
    }

    pub fn claim(&self, bytes: u64) {
        self.claimed.0.fetch_add(bytes, Ordering::SeqCst);
    }

    /// Releases claimed bytes that will not be written.
    pub fn release(&self, bytes: u64) {
        if bytes > 0 {
            self.claimed.0.fetch_sub(bytes, Ordering::SeqCst);
        }
    }

    /// Records that the file system has allocated these claimed bytes, so every later sample includes them.
    pub fn settle(&self, bytes: u64) {
        if bytes > 0 {
            self.settled.0.fetch_add(bytes, Ordering::SeqCst);
        }
    }
}

/// The ledgers of a broker, by device. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Ledgers(Arc<Mutex<HashMap<u64, Arc<Ledger>>>>);

impl Ledgers {
    pub fn of_device(&self, device: u64) -> Arc<Ledger> {
        Arc::clone(self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(device).or_default())
    }
}

/// Disk space claimed for an upcoming allocation or write. Drop it when that operation has ended.
#[must_use]
pub struct SpaceClaim {
    ledger: Arc<Ledger>,
    bytes: u64,
}

impl SpaceClaim {
    pub(super) fn new(ledger: &Arc<Ledger>, bytes: u64) -> SpaceClaim {
        ledger.claim(bytes);
        SpaceClaim { ledger: Arc::clone(ledger), bytes }
    }

    /// Releases the claim, because nothing was written.
    pub(super) fn cancel(mut self) {
        self.ledger.release(std::mem::take(&mut self.bytes));
    }
}

impl Drop for SpaceClaim {
    fn drop(&mut self) {
        self.ledger.settle(self.bytes);
    }
}

/// Keeps all shards from creating segments while the inode of a reserve file is free. Drop it once that file exists again.
#[must_use]
pub struct InodeLoan(Arc<Ledger>);

impl InodeLoan {
    pub(super) fn new(ledger: &Arc<Ledger>) -> InodeLoan {
        ledger.inode_loans.fetch_add(1, Ordering::SeqCst);
        InodeLoan(Arc::clone(ledger))
    }
}

impl Drop for InodeLoan {
    fn drop(&mut self) {
        self.0.inode_loans.fetch_sub(1, Ordering::SeqCst);
    }
}

/// One shard's share of a ledger, for its appends.
pub(super) struct Account {
    pub ledger: Arc<Ledger>,
    /// Bytes that are claimed and not appended yet.
    credit: Cell<u64>,
    /// Bytes that are appended and not flushed yet.
    unwritten: Cell<u64>,
    /// Bytes that are flushed and not settled yet.
    flushed: Cell<u64>,
}

impl Account {
    pub fn new(ledger: Arc<Ledger>) -> Account {
        Account { ledger, credit: Cell::new(0), unwritten: Cell::new(0), flushed: Cell::new(0) }
    }

    pub fn credit(&self) -> u64 {
        self.credit.get()
    }

    pub fn unwritten(&self) -> u64 {
        self.unwritten.get()
    }

    /// Raises the credit to at least `bytes`.
    pub fn raise_credit(&self, bytes: u64) {
        if bytes > self.credit.get() {
            self.ledger.claim(bytes - self.credit.replace(bytes));
        }
    }

    pub fn release_credit(&self) {
        self.ledger.release(self.credit.take());
    }

    pub fn append(&self, bytes: u64) {
        self.raise_credit(bytes);
        self.credit.set(self.credit.get() - bytes);
        self.unwritten.set(self.unwritten.get() + bytes);
    }

    /// Returns how many flushed bytes wait to be [settled](Self::settle).
    pub fn flush(&self, bytes: u64) -> u64 {
        let flushed = self.take_unwritten(bytes);
        self.flushed.set(self.flushed.get() + flushed);
        self.flushed.get()
    }

    pub fn settle(&self) {
        self.ledger.settle(self.flushed.take());
    }

    /// Releases appended bytes that will never be flushed.
    pub fn discard(&self, bytes: u64) {
        self.ledger.release(self.take_unwritten(bytes));
    }

    fn take_unwritten(&self, bytes: u64) -> u64 {
        let taken = bytes.min(self.unwritten.get());
        self.unwritten.set(self.unwritten.get() - taken);
        taken
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.release_credit();
        self.discard(u64::MAX);
        self.settle();
    }
}
