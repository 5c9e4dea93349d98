//! The process's memory limit and available memory. Both are the machine's, or lower if a control group allows less.
//!
//! Each call reads a few small kernel files, so call these only at startup or before an unusually large allocation.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Describes one version of control groups.
struct Version {
    /// The mount point of its memory hierarchy.
    mount: &'static str,
    /// Parses this process's line in /proc/self/cgroup.
    own: fn(&str) -> Option<&str>,
    /// A group's files with limits, of which the lowest applies.
    limits: &'static [&'static str],
    usage: &'static str,
    /// The fields of `memory.stat` for caches, which the kernel reclaims when memory is needed. It takes pages
    /// from the active list too.
    caches: &'static [&'static str],
    /// The fields for the part of the caches that has to reach the disk first.
    unwritten: &'static [&'static str],
}

const VERSIONS: [Version; 2] = [
    Version {
        mount: "/sys/fs/cgroup",
        own: |line| line.strip_prefix("0::/"),
        // Above `memory.high` (systemd's MemoryHigh), the kernel throttles every allocation.
        limits: &["memory.max", "memory.high"],
        usage: "memory.current",
        caches: &["inactive_file", "active_file", "slab_reclaimable"],
        unwritten: &["file_dirty", "file_writeback"],
    },
    Version {
        mount: "/sys/fs/cgroup/memory",
        own: |line| Some(line.split_once(":memory:/")?.1),
        limits: &["memory.limit_in_bytes"],
        usage: "memory.usage_in_bytes",
        caches: &["total_inactive_file", "total_active_file"],
        unwritten: &["total_dirty", "total_writeback"],
    },
];

/// The memory that the process can still allocate, bytes; `u64::MAX` if it is unknown.
pub fn available_bytes() -> u64 {
    lowest("MemAvailable:", Version::available_bytes)
}

/// The memory of the machine, or the lowest limit of this process's control groups. Unlike what is available, it does not depend on
/// what else runs or is cached at the moment. Bytes; `u64::MAX` where it is not known.
pub fn memory_limit_bytes() -> u64 {
    lowest("MemTotal:", Version::limit_bytes)
}

/// The minimum of a field of /proc/meminfo and of a figure of each control group that this process is in.
fn lowest(machine_field: &str, of_group: fn(&Version, &Path) -> Option<u64>) -> u64 {
    let machine = read_to_string("/proc/meminfo").ok().and_then(|meminfo| field(&meminfo, machine_field));
    let own = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let groups = VERSIONS.iter().flat_map(|version| {
        version.groups(&own).into_iter().filter_map(move |group| of_group(version, &group))
    });
    groups.chain(machine).min().unwrap_or(u64::MAX)
}

impl Version {
    /// The directories of this process's control group and of its ancestors.
    fn groups(&self, own: &str) -> Vec<PathBuf> {
        let group = Path::new(self.mount).join(own.lines().find_map(self.own).unwrap_or_default());
        group.ancestors().take_while(|group| group.starts_with(self.mount)).map(Path::to_path_buf).collect()
    }

    /// A control group's memory limit. None if it has no limit.
    fn limit_bytes(&self, group: &Path) -> Option<u64> {
        self.limits.iter().filter_map(|name| number(&group.join(name))).min()
    }

    /// The memory that a control group can still allocate. None if it has no limit.
    fn available_bytes(&self, group: &Path) -> Option<u64> {
        let (limit, usage) = (self.limit_bytes(group)?, number(&group.join(self.usage))?);
        let stat = read_to_string(group.join("memory.stat")).unwrap_or_default();
        let sum = |names: &[&str]| -> u64 {
            let fields = stat.lines().filter_map(|line| line.split_once(' '));
            fields
                .filter(|(name, _)| names.contains(name))
                .filter_map(|(_, bytes)| bytes.parse::<u64>().ok())
                .sum()
        };
        let reclaimable = sum(self.caches).saturating_sub(sum(self.unwritten));
        Some(limit.saturating_sub(usage.saturating_sub(reclaimable)))
    }
}

/// The number in a control group's file. None if the file is missing or says `max`.
fn number(file: &Path) -> Option<u64> {
    read_to_string(file).ok()?.trim().parse().ok()
}

/// The value of a field of /proc/meminfo, in bytes.
fn field(meminfo: &str, name: &str) -> Option<u64> {
    let kib = meminfo.lines().find_map(|line| line.strip_prefix(name)?.trim().strip_suffix(" kB"));
    kib?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meminfo_is_parsed() {
        assert_eq!(field("MemTotal:  8 kB\nMemAvailable:    3 kB\n", "MemAvailable:"), Some(3072));
        assert_eq!(field("MemTotal:  8 kB\n", "MemAvailable:"), None);
    }

    /// The limit and the available memory of a control group with these files.
    fn of_group(version: &Version, files: &[(&str, &str)]) -> [Option<u64>; 2] {
        let group = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| std::fs::write(group.path().join(name), text).unwrap());
        [version.limit_bytes(group.path()), version.available_bytes(group.path())]
    }

    #[test]
    fn clean_page_cache_is_available_also_while_it_is_active() {
        let stat = "anon 100\nshmem 50\nfile_dirty 30\nfile_writeback 20\ninactive_file 200\nactive_file 600\nslab_reclaimable 5\n";
        let files = [("memory.max", "1000\n"), ("memory.current", "955\n"), ("memory.stat", stat)];
        assert_eq!(of_group(&VERSIONS[0], &files), [Some(1000), Some(800)]);
        let stat = "active_file 1\ntotal_dirty 30\ntotal_writeback 20\ntotal_inactive_file 200\ntotal_active_file 600\n";
        let files =
            [("memory.limit_in_bytes", "1000\n"), ("memory.usage_in_bytes", "950\n"), ("memory.stat", stat)];
        assert_eq!(of_group(&VERSIONS[1], &files), [Some(1000), Some(800)]);
    }

    #[test]
    fn the_lower_of_memory_max_and_memory_high_is_the_limit() {
        let with = |max, high| {
            of_group(&VERSIONS[0], &[("memory.max", max), ("memory.high", high), ("memory.current", "700\n")])
        };
        assert_eq!(with("max\n", "800\n"), [Some(800), Some(100)]);
        assert_eq!(with("900\n", "1000\n"), [Some(900), Some(200)]);
        assert_eq!(with("900\n", "600\n"), [Some(600), Some(0)]);
        assert_eq!(with("max\n", "max\n"), [None, None]);
    }

    #[test]
    fn available_memory_is_positive_and_within_the_limit() {
        assert!((1..=memory_limit_bytes()).contains(&available_bytes()));
    }
}
