//! Which CPUs the shards run on.
//!
//! A shard has a CPU of its own where there are enough that no other broker of this machine has. What a broker has is
//! claimed by the names of Unix sockets: they are seen by every process of a network namespace, whoever runs it, and are
//! gone with their process however it ends. Brokers in containers of their own do not see each other. While others want a shard's
//! CPU it may run on those of the broker's other shards (`io/kernel/crowding.rs`).
//!
//! Under a quota of CPU time (control groups) nothing is pinned: the CPUs are shared with others, and a thread that may
//! not leave a busy one loses what it is entitled to on the others. Nor does a shard look for work before it sleeps, as
//! that takes from the quota, and what has used it up stands still.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use crate::reactor::allowed_cpus;

/// The CPUs of a broker's shards, for as long as it lives.
pub struct Cores {
    /// By shard. None where shards run on any CPU.
    claimed: Option<Vec<Claim>>,
    /// Whether shards may look for work before they sleep.
    pub may_linger: bool,
}

struct Claim {
    cpu: usize,
    _name: Option<UnixDatagram>,
}

impl Cores {
    pub fn claim(shards: usize) -> Cores {
        let allowed = allowed_cpus().unwrap_or_default();
        let usable = std::thread::available_parallelism().map_or(1, usize::from);
        // More shards than CPUs share them; a pinned pair would only get in each other's way.
        if usable < allowed.len() || shards > allowed.len() {
            tracing::debug!(
                shards,
                usable,
                "Shard threads are not pinned: a CPU quota applies, or there are too few CPUs"
            );
            return Cores { claimed: None, may_linger: false };
        }
        let claimed = enough(shards, allowed.into_iter().filter_map(claim));
        if claimed.is_none() {
            tracing::info!("Other brokers on this machine have claimed CPUs. Shard threads are not pinned");
        }
        Cores { claimed, may_linger: true }
    }

    /// Where a pinned shard may go while others want its CPU: to those of the broker's other shards. None without such.
    pub fn shared(&self) -> Option<Vec<usize>> {
        let claimed = self.claimed.as_ref().filter(|claimed| claimed.len() > 1)?;
        Some(claimed.iter().map(|claim| claim.cpu).collect())
    }

    /// The CPU that a shard is to be pinned to.
    pub fn of(&self, shard: usize) -> Option<usize> {
        self.claimed.as_ref().map(|claimed| claimed[shard].cpu)
    }
}

/// The first `count`, if there are as many.
fn enough<T>(count: usize, all: impl Iterator<Item = T>) -> Option<Vec<T>> {
    let taken: Vec<T> = all.take(count).collect();
    (taken.len() == count).then_some(taken)
}

/// None if another process has it. Where names cannot be had, every CPU is free.
fn claim(cpu: usize) -> Option<Claim> {
    let bound = SocketAddr::from_abstract_name(format!("thalweg cpu {cpu}"))
        .and_then(|name| UnixDatagram::bind_addr(&name));
    match bound {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => None,
        bound => Some(Claim { cpu, _name: bound.ok() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cpu_is_claimed_once_and_free_again_without_its_owner() {
        // No machine has these, nor another run of this test.
        let base = (1 << 20) + 3 * std::process::id() as usize;
        let cpus = || base..base + 3;
        let first = enough(1, cpus().filter_map(claim)).unwrap();
        let second = enough(2, cpus().filter_map(claim)).unwrap();
        let numbers = |claims: &[Claim]| claims.iter().map(|claim| claim.cpu - base).collect::<Vec<_>>();
        assert_eq!((numbers(&first), numbers(&second)), (vec![0], vec![1, 2]));
        drop(first);
        assert!(enough(2, cpus().filter_map(claim)).is_none(), "one is free, and two are wanted");
        assert_eq!(numbers(&enough(1, cpus().filter_map(claim)).unwrap()), [0]);
    }
}
