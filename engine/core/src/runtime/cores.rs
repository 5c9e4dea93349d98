//! Which CPUs the shards run on.
//!
//! Each shard gets its own CPU if there are enough that no other broker on this machine has claimed. A broker
//! claims a CPU by binding an abstract Unix socket: every process in the network namespace sees it, whatever
//! its user, and it disappears when its process ends. Brokers in separate containers do not see each other.
//! While a shard's CPU is contended, the shard may run on any CPU of the process
//! (`io/kernel/contention.rs`).
//!
//! Under a cgroup CPU quota nothing is pinned: the CPUs are shared with other programs, and a thread that is
//! pinned to a busy one cannot use its quota on the others. Shards do not busy-poll either, because that uses
//! up the quota, and the kernel then throttles the process.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use thalweg_engine_io::io::may_change_scheduling;
use thalweg_engine_io::reactor::allowed_cpus;

use super::Hosting;

/// The CPUs of a broker's shards. They stay claimed until this is dropped.
pub struct Cores {
    /// The claimed CPU of each shard. None if shards are not pinned.
    claimed: Option<Vec<Claim>>,
    /// Whether shards may busy-poll before they sleep.
    pub may_busy_poll: bool,
}

struct Claim {
    cpu: usize,
    _name: Option<UnixDatagram>,
}

impl Cores {
    pub fn claim(shards: usize, hosting: Hosting) -> Cores {
        let allowed = allowed_cpus().unwrap_or_default();
        let usable = std::thread::available_parallelism().map_or(1, usize::from);
        // With more shards than CPUs, two shards that are pinned to one CPU would only block each other.
        if usable < allowed.len() || shards > allowed.len() {
            tracing::debug!(
                shards,
                usable,
                "Shard threads are not pinned: a CPU quota applies, or there are too few CPUs"
            );
            return Cores { claimed: None, may_busy_poll: false };
        }
        if hosting == Hosting::Embedded {
            return Cores { claimed: None, may_busy_poll: true };
        }
        if !may_change_scheduling() {
            tracing::info!(
                "A seccomp filter forbids changes of scheduling. Shard threads are not pinned. Under systemd, add \
                 @resources to SystemCallFilter"
            );
            return Cores { claimed: None, may_busy_poll: true };
        }
        let claimed = enough(shards, allowed.into_iter().filter_map(claim));
        if claimed.is_none() {
            tracing::info!("Other brokers on this machine have claimed CPUs. Shard threads are not pinned");
        }
        Cores { claimed, may_busy_poll: true }
    }

    /// The CPUs to which a pinned shard may move while its own is contended: all that the calling thread may
    /// use. None if shards are not pinned, or if there is no other CPU.
    pub fn shared(&self) -> Option<Vec<usize>> {
        self.claimed.as_ref().and_then(|_| allowed_cpus().ok()).filter(|allowed| allowed.len() > 1)
    }

    /// The CPU that a shard is to be pinned to.
    pub fn of(&self, shard: usize) -> Option<usize> {
        self.claimed.as_ref().map(|claimed| claimed[shard].cpu)
    }
}

/// The first `count` items; None if there are fewer.
fn enough<T>(count: usize, all: impl Iterator<Item = T>) -> Option<Vec<T>> {
    let taken: Vec<T> = all.take(count).collect();
    (taken.len() == count).then_some(taken)
}

/// Claims a CPU. None if another process has claimed it. Without abstract sockets, every CPU counts as free.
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
    fn a_single_pinned_shard_may_move_to_every_cpu_of_the_process() {
        let allowed = allowed_cpus().unwrap();
        let cores = |claimed| Cores { claimed, may_busy_poll: true };
        let pinned = cores(Some(vec![Claim { cpu: allowed[0], _name: None }]));
        assert_eq!(pinned.shared(), (allowed.len() > 1).then_some(allowed));
        assert_eq!(cores(None).shared(), None);
    }

    #[test]
    fn a_cpu_claim_is_exclusive_until_it_is_dropped() {
        // These CPU numbers exist on no machine, and differ from those of a concurrent run of this test.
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
