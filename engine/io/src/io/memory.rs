//! The process's memory limit and available memory. Both are the machine's, or lower if a control group allows less.
//!
//! Each call reads a few small kernel files, so call these only at startup or before an unusually large allocation.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Describes one version of control groups: the mount point of its memory hierarchy, a parser for this
/// process's line in /proc/self/cgroup, and a group's files for its limit, usage and statistics.
struct Version {
    mount: &'static str,
    own: fn(&str) -> Option<&str>,
    files: [&'static str; 3],
    idle: &'static str,
}

const VERSIONS: [Version; 2] = [
    Version {
        mount: "/sys/fs/cgroup",
        own: |line| line.strip_prefix("0::/"),
        files: ["memory.max", "memory.current", "memory.stat"],
        idle: "inactive_file ",
    },
    Version {
        mount: "/sys/fs/cgroup/memory",
        own: |line| Some(line.split_once(":memory:/")?.1),
        files: ["memory.limit_in_bytes", "memory.usage_in_bytes", "memory.stat"],
        idle: "total_inactive_file ",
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
        read_to_string(group.join(self.files[0])).ok()?.trim().parse().ok()
    }

    fn available_bytes(&self, group: &Path) -> Option<u64> {
        let [max, current, stat] = self.files.map(|name| read_to_string(group.join(name)).ok());
        of_group(&max?, &current?, &stat?, self.idle)
    }
}

/// The value of a field of /proc/meminfo, in bytes.
fn field(meminfo: &str, name: &str) -> Option<u64> {
    let kib = meminfo.lines().find_map(|line| line.strip_prefix(name)?.trim().strip_suffix(" kB"));
    kib?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The memory that a control group can still allocate. None if it has no limit. Inactive file pages count as
/// available, because the kernel can reclaim them.
fn of_group(max: &str, current: &str, stat: &str, idle: &str) -> Option<u64> {
    let idle = stat.lines().find_map(|line| line.strip_prefix(idle)?.trim().parse::<u64>().ok());
    let used = current.trim().parse::<u64>().ok()?.saturating_sub(idle.unwrap_or(0));
    Some(max.trim().parse::<u64>().ok()?.saturating_sub(used))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meminfo_and_cgroup_files_are_parsed() {
        assert_eq!(field("MemTotal:  8 kB\nMemAvailable:    3 kB\n", "MemAvailable:"), Some(3072));
        assert_eq!(field("MemTotal:  8 kB\n", "MemAvailable:"), None);
        assert_eq!(of_group("1000\n", "700\n", "anon 5\ninactive_file 200\n", "inactive_file "), Some(500));
        assert_eq!(of_group("max\n", "700\n", "", "inactive_file "), None);
        assert_eq!(of_group("600\n", "700\n", "", "inactive_file "), Some(0));
    }

    #[test]
    fn available_memory_is_positive_and_within_the_limit() {
        assert!((1..=memory_limit_bytes()).contains(&available_bytes()));
    }
}
