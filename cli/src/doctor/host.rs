//! Checks the host: kernel, resource limits, CPUs and memory.

use std::fs;
use std::path::PathBuf;

use thalweg_engine_core::io::{DriverChoice, KernelTls, SelectedDriver, memory_limit_bytes};

use super::Finding::{self, Advice, Fault, Good};
use super::size;

/// The recommended open files limit for many partitions or clients. Each active partition needs a segment and
/// its indexes, and each connection needs one descriptor.
const OPEN_FILES_WANTED: u64 = 65_536;

/// With less memory than this, the caches have to be made smaller.
const MEMORY_WANTED: u64 = 1 << 30;

pub fn check(driver: DriverChoice, dirs: &[PathBuf]) -> Vec<Finding> {
    let there: Vec<&PathBuf> = dirs.iter().filter(|dir| dir.is_dir()).collect();
    let mut findings = match driver.select() {
        Err(error) => vec![Fault(error.with_alternative())],
        Ok(driver) => {
            let found = driver.probe(&there);
            let files = match found.open_files_max {
                most if most < OPEN_FILES_WANTED => Advice(format!(
                    "the open file limit is {most}, including connections: raise it with \
                     LimitNOFILE=1048576 (systemd), `ulimit -Hn` or --ulimit nofile=1048576 (docker)"
                )),
                most => Good(format!("the open file limit is {most}")),
            };
            let notes = found.notes.into_iter().map(Advice);
            [check_driver(&driver), files].into_iter().chain(notes).collect()
        }
    };
    findings.push(cores());
    findings.extend(memory());
    findings
}

fn check_driver(driver: &SelectedDriver) -> Finding {
    match driver.advice() {
        None => Good(format!("Linux {} with io_uring", release())),
        Some(advice) => Advice(format!(
            "Linux {}: the broker uses the {} I/O driver, which is slower than io_uring: {advice}",
            release(),
            driver.name()
        )),
    }
}

/// Checks that kernel TLS is available, for a broker with `tls.kernel.enable`.
pub fn check_tls() -> Finding {
    if KernelTls::probe().is_absent() {
        return Advice(
            "tls.kernel.enable is set, but kernel TLS is not available, so the broker encrypts in user \
             space: run `modprobe tls` before starting it"
                .to_owned(),
        );
    }
    Good("kernel TLS is available".to_owned())
}

fn release() -> String {
    read("/proc/sys/kernel/osrelease").unwrap_or_default()
}

fn read(path: &str) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

fn cores() -> Finding {
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    match quota() {
        Some(cores) if cores < 1.0 => Advice(format!(
            "the cgroup's CPU quota is {cores:.1} processors: below one, the broker is throttled for part \
             of every 0.1 s. Allow at least one processor"
        )),
        Some(cores) => Good(format!("{count} processors, with a cgroup CPU quota of {cores:.1}")),
        None => Good(format!("{count} processors")),
    }
}

/// The CPU quota of the cgroup (version 2 or 1), as a number of CPUs.
fn quota() -> Option<f64> {
    let (quota, period) = match read("/sys/fs/cgroup/cpu.max") {
        Some(text) => text.split_once(' ').map(|(quota, period)| (quota.to_owned(), period.to_owned()))?,
        None => (read("/sys/fs/cgroup/cpu/cpu.cfs_quota_us")?, read("/sys/fs/cgroup/cpu/cpu.cfs_period_us")?),
    };
    let (quota, period): (f64, f64) = (quota.parse().ok()?, period.parse().ok()?);
    (quota > 0.0 && period > 0.0).then(|| quota / period)
}

fn memory() -> Vec<Finding> {
    let of_machine = |name: &str| {
        let all = read("/proc/meminfo")?;
        let line = all.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?.to_owned();
        line.trim().strip_suffix(" kB")?.parse::<u64>().ok().map(|kib| kib << 10)
    };
    if of_machine("MemTotal").is_none() {
        return Vec::new();
    }
    let usable = memory_limit_bytes();
    let mut findings = vec![if usable < MEMORY_WANTED {
        Advice(format!(
            "{} of memory: set log.cleaner.dedupe.buffer.size (134217728) to a quarter of it or less",
            size(usable)
        ))
    } else {
        Good(format!("{} of memory", size(usable)))
    }];
    if of_machine("SwapTotal").is_some_and(|swap| swap > 0)
        && read("/proc/sys/vm/swappiness").as_deref() != Some("1")
    {
        findings.push(Advice(
            "swap is enabled: swapping increases the broker's latency. Disable it, or run `sysctl vm.swappiness=1`".to_owned(),
        ));
    }
    findings
}
