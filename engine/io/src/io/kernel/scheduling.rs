//! Reads the kernel's scheduler statistics for a shard's thread, and applies the scheduling mode that
//! `contention` chooses.
//!
//! An operator's settings for the thread (`taskset`, `chrt`) take precedence: once one is detected, this
//! module changes nothing.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use nix::errno::Errno;
use nix::libc;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::{Pid, getpid};

use super::contention::{Contention, CpuTimes, SchedulingMode};
use crate::io::{Monotonic, may_change_scheduling};

const THIS_THREAD: Pid = Pid::from_raw(0);

/// The scheduling state of the thread that created it.
pub(super) struct Scheduling {
    schedstat: Option<File>,
    /// The CPUs that the thread may use. None if its scheduling is never changed.
    cpus: Option<Cpus>,
    contention: Contention,
}

struct Cpus {
    own: CpuSet,
    all: CpuSet,
}

impl Scheduling {
    pub fn new() -> Scheduling {
        let schedstat = File::open("/proc/thread-self/schedstat").ok();
        Scheduling { schedstat, cpus: None, contention: Contention::default() }
    }

    /// Allows the thread to move from its current CPU to `cpus` while it is contended.
    pub fn allow(&mut self, cpus: &[usize]) -> nix::Result<()> {
        let mut all = CpuSet::new();
        cpus.iter().try_for_each(|cpu| all.set(*cpu))?;
        self.cpus = Some(Cpus { own: sched_getaffinity(THIS_THREAD)?, all });
        Ok(())
    }

    pub fn scheduling_mode(&self) -> SchedulingMode {
        self.contention.scheduling_mode()
    }

    /// The three numbers of /proc/PID/task/TID/schedstat (proc(5), Linux 2.6.9). Zeros if the kernel does not
    /// provide them.
    pub fn times(&self) -> CpuTimes {
        self.schedstat.as_ref().and_then(read_times).unwrap_or_default()
    }

    /// Changes the scheduling mode if contention calls for it. Call it in each turn of the event loop.
    pub fn adapt(&mut self, now: impl FnOnce() -> Monotonic) {
        let Some(cpus) = &self.cpus else { return };
        let now = now();
        if !self.contention.is_due(now) {
            return;
        }
        let before = self.scheduling_mode();
        let scheduling_mode = self.contention.decide(now, self.times());
        if scheduling_mode != before && !cpus.change(before, scheduling_mode) {
            tracing::debug!(
                "The scheduling of the shard thread was changed externally or cannot be set. No longer adjusting it"
            );
            (self.cpus, self.contention) = (None, Contention::default());
        }
    }
}

impl Cpus {
    fn of(&self, scheduling_mode: SchedulingMode) -> &CpuSet {
        if scheduling_mode == SchedulingMode::Pinned { &self.own } else { &self.all }
    }

    /// Switches the scheduling mode, and returns whether that succeeded. If not, the settings that the
    /// operator has not changed are reset to their initial values.
    fn change(&self, from: SchedulingMode, to: SchedulingMode) -> bool {
        let has_cpus = sched_getaffinity(THIS_THREAD).as_ref() == Ok(self.of(from));
        let has_policy = policy() == policy_of(from);
        let set = |scheduling_mode| {
            let is_placed = has_cpus && sched_setaffinity(THIS_THREAD, self.of(scheduling_mode)).is_ok();
            has_policy && set_policy(policy_of(scheduling_mode)).is_ok() && is_placed
        };
        let is_done = has_cpus && has_policy && set(to);
        if !is_done {
            set(SchedulingMode::Pinned);
        }
        is_done
    }
}

fn read_times(schedstat: &File) -> Option<CpuTimes> {
    let mut text = [0; 64];
    let length = schedstat.read_at(&mut text, 0).ok()?;
    let mut numbers = std::str::from_utf8(&text[..length]).ok()?.split_ascii_whitespace();
    let mut next = || numbers.next()?.parse().ok();
    let (ran, waited) = (Duration::from_nanos(next()?), Duration::from_nanos(next()?));
    Some(CpuTimes { ran, waited, timeslices: next()? })
}

/// A thread with SCHED_BATCH gets its normal share of CPU time, but preempts no other thread when it wakes (sched(7)).
fn policy_of(scheduling_mode: SchedulingMode) -> libc::c_long {
    if scheduling_mode == SchedulingMode::Yielding { libc::SCHED_BATCH } else { libc::SCHED_OTHER }.into()
}

/// Resets a thread that a shard has started to the CPU affinity and policy of the process, instead of those
/// inherited from the shard. Errors are ignored.
pub(super) fn leave_shard() {
    if !may_change_scheduling() {
        return;
    }
    let _ = sched_getaffinity(getpid()).and_then(|cpus| sched_setaffinity(THIS_THREAD, &cpus));
    let usual = policy_of(SchedulingMode::Pinned);
    if policy() == policy_of(SchedulingMode::Yielding) && policy_of_thread(getpid()) == usual {
        let _ = set_policy(usual);
    }
}

fn policy() -> libc::c_long {
    policy_of_thread(THIS_THREAD)
}

/// Uses a raw system call, since musl's sched_getscheduler and sched_setscheduler always fail.
fn policy_of_thread(thread: Pid) -> libc::c_long {
    // SAFETY: the call takes no pointers; 0 is the calling thread.
    unsafe { libc::syscall(libc::SYS_sched_getscheduler, thread.as_raw()) }
}

fn set_policy(policy: libc::c_long) -> nix::Result<()> {
    let priority: libc::c_int = 0;
    // SAFETY: one int is the kernel's `struct sched_param`; 0 is the calling thread.
    Errno::result(unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const priority) })
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_a_yielding_shard_starts_gets_the_policy_of_the_process() {
        let started = || {
            leave_shard();
            policy()
        };
        let shard = move || {
            set_policy(policy_of(SchedulingMode::Yielding)).unwrap();
            std::thread::spawn(started).join().unwrap()
        };
        assert_eq!(std::thread::spawn(shard).join().unwrap(), policy_of_thread(getpid()));
    }
    use crate::reactor::{allowed_cpus, spawn_shard};

    /// Runs `test` on a thread that is pinned to the first allowed CPU.
    fn on_a_shard(test: fn(Cpus, Vec<usize>)) {
        let all = allowed_cpus().unwrap();
        let thread = spawn_shard("shard-test", Some(all[0]), move || {
            set_policy(libc::SCHED_OTHER.into()).unwrap();
            let mut scheduling = Scheduling::new();
            scheduling.allow(&all).unwrap();
            test(scheduling.cpus.unwrap(), all);
        });
        thread.unwrap().join().unwrap();
    }

    fn seen() -> (Vec<usize>, i32) {
        (allowed_cpus().unwrap(), policy() as i32)
    }

    #[test]
    fn each_scheduling_mode_sets_its_affinity_and_policy() {
        on_a_shard(|cpus, all| {
            assert!(cpus.change(SchedulingMode::Pinned, SchedulingMode::Yielding));
            assert_eq!(seen(), (all.clone(), libc::SCHED_BATCH));
            assert!(cpus.change(SchedulingMode::Yielding, SchedulingMode::Unpinned));
            assert_eq!(seen(), (all.clone(), libc::SCHED_OTHER));
            assert!(cpus.change(SchedulingMode::Unpinned, SchedulingMode::Pinned));
            assert_eq!(seen(), (vec![all[0]], libc::SCHED_OTHER));
        });
    }

    #[test]
    fn a_scheduling_policy_set_by_the_operator_is_not_overridden() {
        on_a_shard(|cpus, all| {
            assert!(cpus.change(SchedulingMode::Pinned, SchedulingMode::Unpinned));
            set_policy(libc::SCHED_BATCH.into()).unwrap();
            assert!(!cpus.change(SchedulingMode::Unpinned, SchedulingMode::Pinned));
            assert_eq!(seen(), (vec![all[0]], libc::SCHED_BATCH));
        });
    }

    #[test]
    fn a_cpu_affinity_set_by_the_operator_is_not_overridden() {
        on_a_shard(|cpus, all| {
            assert!(cpus.change(SchedulingMode::Pinned, SchedulingMode::Yielding));
            let (mut chosen, last) = (CpuSet::new(), all[all.len() - 1]);
            chosen.set(last).unwrap();
            sched_setaffinity(THIS_THREAD, &chosen).unwrap();
            assert_eq!(cpus.change(SchedulingMode::Yielding, SchedulingMode::Unpinned), all.len() == 1);
            assert_eq!(seen(), (vec![last], libc::SCHED_OTHER));
        });
    }
}
