//! Compares the log directories that a start finds with those that the store remembers. Pure.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::{Directory, DiskRecord, FoundDirectory};
use crate::bounds::MISSING_DIRECTORIES_KEPT;

/// What a start concludes from its directories.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The directories whose logs may lack records that this broker has acknowledged.
    pub older: Vec<PathBuf>,
    /// The paths at which a missing directory has returned. The one that stood in for it is no cause for a warning.
    returned: Vec<PathBuf>,
    /// A directory is that of a running broker. It is either what a crash has left, or a recent snapshot.
    pub has_crashed: bool,
    /// The next record, before the directories get new stamps.
    pub record: DiskRecord,
}

impl Comparison {
    /// `configured` is `log.dirs`. Those that are not in `found` are offline, so they may still be what they were.
    pub(crate) fn of(
        known: Option<&DiskRecord>,
        found: &[FoundDirectory],
        configured: &[PathBuf],
    ) -> Comparison {
        let Some(known) = known else { return Comparison::default() };
        if known.directories.is_empty() && known.missing.is_empty() {
            let unstamped = |dir: &FoundDirectory| Directory { id: None, path: dir.path.clone(), counter: 0 };
            let missing = found.iter().filter(|dir| dir.is_new).map(unstamped).collect();
            return Comparison { record: DiskRecord { missing, ..known.clone() }, ..Comparison::default() };
        }
        let is_found = |known: &Directory| found.iter().any(|dir| is_same(known, dir));
        let is_offline = |known: &Directory| {
            configured.contains(&known.path) && found.iter().all(|dir| dir.path != known.path)
        };
        let (returned, mut missing): (Vec<_>, Vec<_>) = known.missing.iter().cloned().partition(is_found);
        let (mut directories, gone): (Vec<_>, Vec<_>) =
            known.directories.iter().cloned().partition(|known| is_found(known) || is_offline(known));
        missing.extend(gone);
        missing.truncate(MISSING_DIRECTORIES_KEPT);

        let is_current = |dir: &&FoundDirectory| {
            let counter = dir.stamp.as_ref().map(|stamp| stamp.counter);
            directories.iter().any(|known| is_same(known, dir) && counter >= Some(known.counter))
        };
        let (current, older): (Vec<_>, Vec<_>) = found.iter().partition(is_current);
        let is_foreign = |dir: &FoundDirectory| {
            !dir.is_new && !directories.iter().chain(&returned).any(|known| is_same(known, dir))
        };
        let has_foreign_logs = !missing.is_empty()
            && (found.iter().any(is_foreign) || known.has_foreign_logs && returned.is_empty());
        directories.extend(returned.iter().filter(|known| known.id.is_some()).cloned());
        Comparison {
            returned: returned.into_iter().map(|dir| dir.path).collect(),
            older: older.iter().map(|dir| dir.path.clone()).collect(),
            has_crashed: current.iter().any(|dir| dir.stamp.as_ref().is_some_and(|stamp| !stamp.is_clean)),
            record: DiskRecord { directories, missing, has_foreign_logs, ..known.clone() },
        }
    }

    /// One for each older directory that has been used.
    pub(crate) fn older_warnings(&self, found: &[FoundDirectory]) -> impl Iterator<Item = String> {
        found.iter().filter(|dir| !dir.is_new && self.older.contains(&dir.path)).map(|dir| {
            format!(
                "Log directory {} is older than the cluster remembers: it is a snapshot, or the broker has run without it. Its \
                 replicas do not lead while another one may have more records. A partition without other replicas lacks what was \
                 written since, and those offsets are assigned again. If this is the wrong disk, stop the broker and mount the right one",
                dir.path.display()
            )
        })
    }

    pub(crate) fn missing_warning(&self, broker: i32) -> Option<String> {
        let missing = self.record.missing.iter().filter(|dir| !self.returned.contains(&dir.path));
        let paths = BTreeSet::from_iter(missing.map(|dir| dir.path.display().to_string()));
        (!paths.is_empty()).then(|| {
            format!(
                "The disk that broker {broker} last had at {} is missing. If it is not mounted, or if broker.id={broker} was copied \
                 from another broker, stop this broker and correct that. Otherwise it copies its partitions from the other replicas. \
                 A partition without another copy stays offline until the disk returns, or until an unclean leader election",
                Vec::from_iter(paths).join(", ")
            )
        })
    }
}

fn is_same(known: &Directory, found: &FoundDirectory) -> bool {
    !found.is_new && known.id.as_ref() == found.id()
}

#[cfg(test)]
mod tests {
    use super::super::Stamp;
    use super::*;

    fn known(path: &str, id: &str, counter: u64) -> Directory {
        Directory { id: Some(id.to_owned()), path: path.into(), counter }
    }

    fn record(directories: &[Directory], missing: &[Directory]) -> DiskRecord {
        DiskRecord { directories: directories.to_vec(), missing: missing.to_vec(), ..DiskRecord::default() }
    }

    fn stamped(path: &str, id: &str, counter: u64) -> FoundDirectory {
        let stamp = Some(Stamp { id: id.to_owned(), counter, is_clean: true, stored: 0 });
        FoundDirectory { path: path.into(), stamp, is_new: false }
    }

    fn unstamped(path: &str, is_new: bool) -> FoundDirectory {
        FoundDirectory { path: path.into(), stamp: None, is_new }
    }

    fn compare(known: &DiskRecord, found: &[FoundDirectory]) -> Comparison {
        Comparison::of(Some(known), found, &["/a".into(), "/b".into()])
    }

    #[test]
    fn only_the_directory_whose_counter_is_behind_is_older() {
        let both = record(&[known("/a", "A", 7), known("/b", "B", 7)], &[]);
        // The broker may have crashed after it wrote counter 8 to /a.
        let found = compare(&both, &[stamped("/a", "A", 8), stamped("/b", "B", 6)]);
        assert_eq!((found.older, found.record), (vec!["/b".into()], both));
    }

    #[test]
    fn directories_are_known_by_their_ids_and_not_by_their_paths() {
        let both = record(&[known("/a", "A", 7), known("/b", "B", 7)], &[]);
        let found = compare(&both, &[stamped("/a", "B", 7), stamped("/b", "A", 7)]);
        assert!(found.older.is_empty() && found.record.missing.is_empty() && !found.has_crashed);
    }

    #[test]
    fn a_stamp_of_a_running_broker_counts_as_a_crash() {
        let mut running = stamped("/a", "A", 7);
        running.stamp.as_mut().unwrap().is_clean = false;
        assert!(compare(&record(&[known("/a", "A", 7)], &[]), &[running]).has_crashed);
    }

    #[test]
    fn an_offline_directory_is_not_missing_but_an_empty_or_removed_one_is() {
        let both = record(&[known("/a", "A", 7), known("/b", "B", 7)], &[]);
        assert_eq!(compare(&both, &[stamped("/a", "A", 7)]).record, both);
        let without = record(&[known("/a", "A", 7)], &[known("/b", "B", 7)]);
        let found = [stamped("/a", "A", 7), unstamped("/b", true)];
        let empty = compare(&both, &found);
        assert_eq!((&empty.record, empty.older_warnings(&found).count()), (&without, 0));
        assert!(empty.missing_warning(1).is_some_and(|warning| warning.contains("/b")));
        assert_eq!(Comparison::of(Some(&both), &found[..1], &["/a".into()]).record, without);
    }

    #[test]
    fn a_disk_stays_missing_across_restarts_and_is_older_when_it_returns() {
        let interim = record(&[known("/a", "I", 9)], &[known("/a", "A", 7)]);
        assert_eq!(compare(&interim, &[stamped("/a", "I", 9)]).record, interim);
        let back = compare(&interim, &[stamped("/a", "A", 7)]);
        assert_eq!(back.older, [PathBuf::from("/a")]);
        assert_eq!(back.missing_warning(1), None);
        assert_eq!(back.record, record(&[known("/a", "A", 7)], &[known("/a", "I", 9)]));
    }

    #[test]
    fn a_used_directory_in_place_of_a_missing_one_is_foreign_until_that_returns() {
        for used in [stamped("/a", "X", 99), unstamped("/a", false)] {
            let found = compare(&record(&[known("/a", "A", 7)], &[]), &[used]);
            assert!(found.record.has_foreign_logs && found.older.len() == 1);
            let next = DiskRecord { directories: vec![known("/a", "X", 100)], ..found.record };
            assert!(compare(&next, &[stamped("/a", "X", 100)]).record.has_foreign_logs);
            assert!(!compare(&next, &[stamped("/a", "A", 7)]).record.has_foreign_logs);
        }
    }

    #[test]
    fn after_an_upgrade_or_a_migration_only_an_empty_directory_is_suspect() {
        let used = compare(&DiskRecord::default(), &[unstamped("/a", false)]);
        assert!(used.older.is_empty() && used.record.missing.is_empty());
        assert!(Comparison::of(None, &[unstamped("/a", true)], &[]).record.missing.is_empty());
        let empty = compare(&DiskRecord::default(), &[unstamped("/a", true)]).record;
        assert_eq!(empty.missing.len(), 1);
        let interim = DiskRecord { directories: vec![known("/a", "I", 1)], ..empty };
        let back = compare(&interim, &[unstamped("/a", false)]);
        assert_eq!((back.older.len(), back.record), (1, record(&[], &[known("/a", "I", 1)])));
    }
}
