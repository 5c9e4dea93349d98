//! `thalweg.lineage`: the last restore of each topic, by which an update tells a deletion from the restore of an older backup.
//!
//! Both leave a broker without some records of the backup, or with a topic of the same name and another id. A restore notes in the
//! log directories when its backup was taken, and from which restore that backup descends. A backup keeps the note in its manifest.

use std::collections::BTreeMap;
use std::path::PathBuf;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::files::{self, Access, failed};
use super::manifest::Manifest;
use super::{Result, log_dir};
use crate::failure::Failure;

pub(super) const FILE_NAME: &str = "thalweg.lineage";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lineage {
    /// The last full restore, which applies to all other topics.
    all: Option<Restore>,
    topics: BTreeMap<String, Restore>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Restore {
    id: String,
    /// When the restored backup was taken, in microseconds since 1970. None if it is another broker's, or a deleted topic's.
    taken_us: Option<i64>,
    /// The id of the last restore before that backup.
    parent: Option<String>,
}

/// The state of a broker or a backup: its lineage, and when it had this state.
#[derive(Clone, Debug, Default)]
pub(super) struct Version {
    pub lineage: Lineage,
    pub taken: Timestamp,
}

/// How a broker's directories relate to a backup, by their last full restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Descent {
    /// No full restore lies between them, so their metadata logs can be compared.
    Direct,
    /// The directories were restored from this backup, or from a later one.
    Later,
    /// They have parted, as a spare machine that got an earlier backup has. Either may have changes that the other lacks.
    Parted,
}

impl Lineage {
    pub fn descent_from(&self, backup: &Version) -> Descent {
        match &self.all {
            all if *all == backup.lineage.all => Descent::Direct,
            Some(restore) if restore.taken_us >= Some(backup.taken.as_microsecond()) => Descent::Later,
            _ => Descent::Parted,
        }
    }

    fn of(&self, topic: &str) -> Option<&Restore> {
        self.topics.get(topic).or(self.all.as_ref())
    }

    fn id_of(&self, topic: &str) -> Option<&String> {
        self.of(topic).map(|restore| &restore.id)
    }

    /// The lineage after the full restore `id` of `backup`.
    pub fn after_full_restore(id: &str, backup: &Version) -> Lineage {
        let after = |before: Option<&Restore>| Restore {
            id: id.to_owned(),
            taken_us: Some(backup.taken.as_microsecond()),
            parent: before.map(|restore| restore.id.clone()),
        };
        let topics = backup.lineage.topics.iter().map(|(name, before)| (name.clone(), after(Some(before))));
        Lineage { all: Some(after(backup.lineage.all.as_ref())), topics: topics.collect() }
    }

    /// Notes the restore `id` of one topic. `backup` is None if it is another broker's, or a deleted topic's.
    pub fn note_topic_restore(&mut self, id: &str, topic: &str, backup: Option<&Version>) {
        let restore = Restore {
            id: id.to_owned(),
            taken_us: backup.map(|backup| backup.taken.as_microsecond()),
            parent: backup.and_then(|backup| backup.lineage.id_of(topic)).cloned(),
        };
        self.topics.insert(topic.to_owned(), restore);
    }

    /// Durably writes the file into each log directory.
    pub fn write(&self, dirs: &[PathBuf], access: Access) -> Result<()> {
        dirs.iter().try_for_each(|dir| {
            let path = dir.join(FILE_NAME);
            access.replace(&path, &serde_json::to_vec(self).map_err(failed("write", &path))?)?;
            files::sync_dir(dir)
        })
    }
}

impl Version {
    /// The present version of a broker's log directories, or that of a backup.
    pub fn read(dirs: &[PathBuf]) -> Result<Version> {
        let taken = Timestamp::now();
        for path in dirs.iter().map(|dir| dir.join(FILE_NAME)) {
            let Some(content) = files::read(&path)? else { continue };
            let lineage = serde_json::from_slice(&content).map_err(|error| {
                Failure::message(format!("{} is damaged: {error}. Remove the file.", path.display()))
            })?;
            return Ok(Version { lineage, taken });
        }
        for dir in dirs {
            let Some(backup) = Manifest::read(dir)?.map(|manifest| manifest.version()) else { continue };
            if !log_dir::is_used(dir)? {
                return Ok(backup);
            }
            // Starting a broker on a backup amounts to restoring it.
            let id = format!("start on the backup of {}", backup.taken);
            return Ok(Version { lineage: Lineage::after_full_restore(&id, &backup), taken });
        }
        Ok(Version { lineage: Lineage::default(), taken })
    }

    pub fn is_restored_since(&self, earlier: &Version, topic: &str) -> bool {
        self.lineage.id_of(topic) != earlier.lineage.id_of(topic)
    }

    /// Whether a restore since `earlier` has put another topic in the place of `topic`, and not an older state of it.
    pub fn is_replaced_since(&self, earlier: &Version, topic: &str) -> bool {
        self.is_restored_since(earlier, topic)
            && self.lineage.of(topic).is_some_and(|restore| restore.taken_us.is_none())
    }

    /// Whether `topic` has come from its state in `earlier` to this one without a restore of anything older. Only then is a
    /// record that it lacks one that was deleted.
    pub fn continues(&self, earlier: &Version, topic: &str) -> bool {
        let before = earlier.lineage.id_of(topic);
        if !self.is_restored_since(earlier, topic) {
            return self.taken >= earlier.taken;
        }
        self.lineage.of(topic).is_some_and(|restore| {
            restore.parent.as_ref() == before && restore.taken_us >= Some(earlier.taken.as_microsecond())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64, lineage: &Lineage) -> Version {
        Version { lineage: lineage.clone(), taken: Timestamp::from_second(second).unwrap() }
    }

    #[test]
    fn only_the_restore_of_the_same_or_a_later_backup_continues_a_backup() {
        let [monday, tuesday, wednesday] = [1, 2, 3].map(|day| at(day, &Lineage::default()));
        let continues = |backup| at(9, &Lineage::after_full_restore("r", backup)).continues(&tuesday, "t");
        assert_eq!([&monday, &tuesday, &wednesday].map(continues), [false, true, true]);
        assert!(wednesday.continues(&tuesday, "t") && !monday.continues(&tuesday, "t"));
    }

    #[test]
    fn directories_that_were_restored_from_an_earlier_backup_have_parted_from_a_later_one() {
        let [monday, tuesday, wednesday] = [1, 2, 3].map(|day| at(day, &Lineage::default()));
        let restored = Lineage::after_full_restore("r", &tuesday);
        let descents =
            [&monday, &tuesday, &wednesday, &at(4, &restored)].map(|backup| restored.descent_from(backup));
        assert_eq!(descents, [Descent::Later, Descent::Later, Descent::Parted, Descent::Direct]);
        assert_eq!(Lineage::default().descent_from(&monday), Descent::Direct);
    }

    #[test]
    fn a_later_backup_of_a_rewound_topic_does_not_hide_the_rewind() {
        let [monday, tuesday] = [1, 2].map(|day| at(day, &Lineage::default()));
        let mut broker = Lineage::default();
        broker.note_topic_restore("first", "t", Some(&monday));
        let wednesday = at(3, &broker);
        let mut broker = Lineage::after_full_restore("second", &wednesday);
        assert!(!at(4, &broker).continues(&tuesday, "t"));
        assert!(at(4, &broker).continues(&tuesday, "other") && at(4, &broker).continues(&wednesday, "t"));
        broker.note_topic_restore("third", "t", Some(&tuesday));
        assert!(at(5, &broker).continues(&tuesday, "t"));
        broker.note_topic_restore("fourth", "t", None);
        assert!(!at(6, &broker).continues(&tuesday, "t"));
    }
}
