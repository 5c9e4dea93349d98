//! The memory budget for state that clients create, across all shards. It is derived from the memory
//! available at startup.
//!
//! Each kind of state has an account of its own, so that one cannot starve another. An account only refuses
//! growth: stored state is always loaded and charged, even beyond the limit. Sizes are estimates. Shards
//! share one atomic counter per account, and update it only when a size changes.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::ProducerBudget;

use crate::LogLimiter;
use crate::bounds::{
    ASSUMED_MEMORY_BYTES_MIN, CONTROLLER_PARTITION_BYTES, COORDINATOR_MEMORY_SHARE,
    FETCH_SESSIONS_MEMORY_SHARE, PARTITION_BYTES, PARTITIONS_MEMORY_SHARE, PRODUCER_DEFAULT_BYTES_MAX,
    PRODUCER_MEMORY_SHARE,
};
use crate::occupancy;

/// The memory accounts and limits of one broker.
pub struct MemoryBudget {
    pub members: Arc<Account>,
    /// The account for committed offsets, and for the groups themselves.
    pub offsets: Arc<Account>,
    pub transactional_ids: Arc<Account>,
    /// The partitions and pending offsets of open transactions.
    pub open_transactions: Arc<Account>,
    /// The partitions' state of idempotent and transactional producers.
    pub producers: Arc<ProducerBudget>,
    pub fetch_session_bytes: usize,
    /// The number of partitions above which the broker warns.
    pub fitting_partitions: usize,
    /// Partitions that one request of the controller may have.
    pub controller_partitions_max: usize,
}

impl MemoryBudget {
    /// The budget of a broker with `memory_bytes`. `coordinator_bytes` is `coordinator.memory.bytes`, if that is set.
    pub fn new(memory_bytes: u64, coordinator_bytes: Option<usize>) -> MemoryBudget {
        let memory_bytes = usize::try_from(memory_bytes).unwrap_or(usize::MAX);
        let fitting_partitions = memory_bytes / PARTITIONS_MEMORY_SHARE / PARTITION_BYTES;
        let memory_bytes = memory_bytes.max(ASSUMED_MEMORY_BYTES_MIN);
        let eighth = coordinator_bytes.unwrap_or(memory_bytes / COORDINATOR_MEMORY_SHARE) / 8;
        MemoryBudget {
            members: Account::new("group members", 2 * eighth),
            offsets: Account::new("groups and their committed offsets", 3 * eighth),
            transactional_ids: Account::new("transactional ids", 2 * eighth),
            open_transactions: Account::new("open transactions", eighth),
            producers: ProducerBudget::new(
                (memory_bytes / PRODUCER_MEMORY_SHARE).min(PRODUCER_DEFAULT_BYTES_MAX),
            ),
            fetch_session_bytes: memory_bytes / FETCH_SESSIONS_MEMORY_SHARE,
            fitting_partitions,
            controller_partitions_max: memory_bytes / CONTROLLER_PARTITION_BYTES,
        }
    }

    /// The same budget with `producer.state.bytes`, if that is set.
    pub fn with_producer_bytes(self, bytes: Option<usize>) -> MemoryBudget {
        MemoryBudget { producers: bytes.map_or(self.producers, ProducerBudget::new), ..self }
    }
}

/// The kind of entity that requests memory. It determines how much of an account may be filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claimant {
    /// A new group or transactional id with a [long name](occupancy). It may fill half of the account, so
    /// that long names cannot crowd out short ones.
    LongName,
    /// A new group or transactional id. It may fill three quarters of the account.
    New,
    /// A group or transactional id that is already charged to the account. It may fill the whole account.
    Established,
}

impl Claimant {
    /// [`LongName`](Self::LongName) if `name` is long, otherwise `self`.
    pub fn with_name(self, name: &str) -> Claimant {
        if occupancy::long_bytes(name.len()) > 0 { Claimant::LongName } else { self }
    }
}

/// The used bytes and the limit of one kind of state.
pub struct Account {
    name: &'static str,
    limit: usize,
    used: AtomicUsize,
    refusals: LogLimiter,
}

impl Account {
    fn new(name: &'static str, limit: usize) -> Arc<Account> {
        Arc::new(Account { name, limit, used: AtomicUsize::new(0), refusals: LogLimiter::new() })
    }

    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Bytes that `claimant` may still add.
    pub fn room(&self, claimant: Claimant) -> usize {
        let reserved = match claimant {
            Claimant::LongName => self.limit / 2,
            Claimant::New => self.limit / 4,
            Claimant::Established => 0,
        };
        (self.limit - reserved).saturating_sub(self.used())
    }

    /// Whether `claimant` may add `bytes`. A refusal is logged.
    pub fn admits(&self, claimant: Claimant, bytes: usize, name: &str, now: Monotonic) -> bool {
        let fits = bytes <= self.room(claimant);
        if !fits {
            self.log_refusal(name, now);
        }
        fits
    }

    /// Logs that the group or transactional id `name` is refused, once a minute: refused clients retry at once.
    pub fn log_refusal(&self, name: &str, now: Monotonic) {
        if let Some(suppressed) = self.refusals.due(String::new(), now) {
            tracing::error!(
                event = "coordinator_memory_exhausted",
                suppressed,
                "Refused a request for {name:.120}: {} take {} of their {} bytes. Raise coordinator.memory.bytes, or give \
                 the broker more memory.",
                self.name,
                self.used(),
                self.limit
            );
        }
    }
}

/// One holder's share of an account, which is released on drop.
pub struct Charge {
    account: Arc<Account>,
    bytes: Cell<usize>,
}

impl Charge {
    pub fn new(account: &Arc<Account>) -> Charge {
        Charge { account: Arc::clone(account), bytes: Cell::new(0) }
    }

    pub fn get(&self) -> usize {
        self.bytes.get()
    }

    /// Accounts for a part whose size has changed from `before` to `after`.
    pub fn replace_part(&self, before: usize, after: usize) {
        self.set((self.get() + after).saturating_sub(before));
    }

    /// Sets the charged size. It never fails, so check [`Account::admits`] first.
    pub fn set(&self, bytes: usize) {
        let before = self.bytes.replace(bytes);
        if bytes > before {
            self.account.used.fetch_add(bytes - before, Ordering::Relaxed);
        } else if bytes < before {
            self.account.used.fetch_sub(before - bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_is_derived_from_the_memory_unless_configured() {
        let members = |memory, set| MemoryBudget::new(memory, set).members.limit;
        assert_eq!(
            [0, 512 << 20, 8 << 30].map(|memory| members(memory, None)),
            [32 << 20, 32 << 20, 512 << 20]
        );
        assert_eq!(members(8 << 30, Some(4 << 20)), 1 << 20);
        let producers =
            |memory, set| MemoryBudget::new(memory, None).with_producer_bytes(set).producers.bytes_max();
        assert_eq!(
            [producers(0, None), producers(64 << 30, None), producers(0, Some(7))],
            [128 << 20, 1 << 30, 7]
        );
        assert!(MemoryBudget::new(0, Some(0)).controller_partitions_max >= 250_000);
    }

    #[test]
    fn charges_share_an_account_and_may_exceed_it() {
        let account = Account::new("", 100);
        let room = || [Claimant::New, Claimant::Established].map(|claimant| account.room(claimant));
        let (one, other) = (Charge::new(&account), Charge::new(&account));
        one.set(70);
        assert_eq!(room(), [5, 30]);
        other.set(70);
        assert_eq!(room(), [0, 0]);
        drop(one);
        other.set(10);
        assert_eq!(room(), [65, 90]);
    }
}
