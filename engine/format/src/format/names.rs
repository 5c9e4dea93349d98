//! Names of segment files, partition directories and topics.
//!
//! `topic-N/` holds a partition. `topic-N.<32 hex digits>-delete/` is one that is being deleted, `-future`
//! one that is being moved to another log directory, and `-stray` one that does not belong to the broker
//! (from Kafka 3.7). Segment files are named `<20-digit base offset>.<kind>`, with another suffix during a
//! deletion or a compaction.

use std::path::{Path, PathBuf};

use crate::unit::Offset;
use uuid::Uuid;

/// The maximum length of a topic name.
pub const TOPIC_NAME_CHARS_MAX: usize = 249;

/// The maximum length of a directory name on common file systems.
const DIRECTORY_NAME_BYTES_MAX: usize = 255;

/// Digits of a base offset in a file name.
const OFFSET_DIGITS: usize = 20;

/// What is wrong with a topic name, in Kafka's terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum IllegalTopicName {
    #[error("topic name is empty")]
    Empty,
    #[error("topic name cannot be \".\" or \"..\"")]
    Dots,
    #[error("topic name is longer than {TOPIC_NAME_CHARS_MAX} characters")]
    TooLong,
    #[error("topic name contains a character other than ASCII alphanumerics, '.', '_' and '-'")]
    Character,
}

/// Validates a topic name by Kafka's rules. Valid names are safe as file names.
pub fn check_topic_name(name: &str) -> Result<(), IllegalTopicName> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    match name {
        "" => Err(IllegalTopicName::Empty),
        "." | ".." => Err(IllegalTopicName::Dots),
        _ if name.chars().count() > TOPIC_NAME_CHARS_MAX => Err(IllegalTopicName::TooLong),
        _ if !name.bytes().all(legal) => Err(IllegalTopicName::Character),
        _ => Ok(()),
    }
}

/// A file of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SegmentFile {
    /// The base offset, at least 0. A snapshot has the producer state before this offset.
    pub base_offset: i64,
    pub kind: SegmentFileKind,
    pub stage: FileStage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SegmentFileKind {
    Log,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
    ProducerSnapshot,
}

/// The stage of a file's life, as shown by its last suffix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum FileStage {
    Live,
    /// `.deleted`: to be removed, also after a crash.
    Deleted,
    /// `.cleaned`: written by compaction and not complete; removed after a crash.
    Cleaned,
    /// `.swap`: complete, about to replace live files; the replacement is finished after a crash.
    Swap,
}

impl SegmentFileKind {
    const ALL: [Self; 5] =
        [Self::Log, Self::OffsetIndex, Self::TimeIndex, Self::TransactionIndex, Self::ProducerSnapshot];

    pub fn suffix(self) -> &'static str {
        match self {
            Self::Log => ".log",
            Self::OffsetIndex => ".index",
            Self::TimeIndex => ".timeindex",
            Self::TransactionIndex => ".txnindex",
            Self::ProducerSnapshot => ".snapshot",
        }
    }

    /// The offset in `name`, if that names a live file of this kind.
    pub fn live_offset(self, name: &str) -> Option<i64> {
        let file = SegmentFile::parse(name)?;
        (file.kind == self && file.stage == FileStage::Live).then_some(file.base_offset)
    }

    /// [`live_offset`](Self::live_offset) as an [`Offset`].
    pub fn live_base(self, name: &str) -> Option<Offset> {
        self.live_offset(name).map(Offset::new)
    }
}

impl FileStage {
    const ALL: [Self; 4] = [Self::Live, Self::Deleted, Self::Cleaned, Self::Swap];

    pub fn suffix(self) -> &'static str {
        match self {
            Self::Live => "",
            Self::Deleted => ".deleted",
            Self::Cleaned => ".cleaned",
            Self::Swap => ".swap",
        }
    }
}

impl SegmentFile {
    #[inline]
    pub fn base(&self) -> Offset {
        Offset::new(self.base_offset)
    }

    pub fn live(base_offset: i64, kind: SegmentFileKind) -> Self {
        Self { base_offset, kind, stage: FileStage::Live }
    }

    pub fn file_name(&self) -> String {
        let Self { base_offset, kind, stage } = self;
        format!("{base_offset:0OFFSET_DIGITS$}{}{}", kind.suffix(), stage.suffix())
    }

    /// Parses exactly the names that [`file_name`](Self::file_name) returns. `None` for any other name.
    pub fn parse(name: &str) -> Option<Self> {
        let (digits, suffixes) = name.split_at_checked(OFFSET_DIGITS)?;
        if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let base_offset = digits.parse().ok()?;
        SegmentFileKind::ALL.into_iter().find_map(|kind| {
            let rest = suffixes.strip_prefix(kind.suffix())?;
            let stage = FileStage::ALL.into_iter().find(|stage| stage.suffix() == rest)?;
            Some(Self { base_offset, kind, stage })
        })
    }
}

/// The directory of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PartitionDirectory {
    /// A legal topic name. In a `Delete` directory it may be truncated; see [`directory_name`](Self::directory_name).
    pub topic: String,
    /// The partition number, at least 0.
    pub partition: i32,
    pub stage: DirectoryStage,
}

/// The stage of a directory's life, as shown by its suffix. The id makes the name unique.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DirectoryStage {
    Live,
    /// The directory is being deleted, and is never served again.
    Delete(Uuid),
    /// A copy that is to replace the live directory in another log directory.
    Future(Uuid),
    /// A log on a broker that does not host the partition.
    Stray(Uuid),
}

impl PartitionDirectory {
    pub fn live(topic: &str, partition: i32) -> Self {
        Self { topic: topic.to_owned(), partition, stage: DirectoryStage::Live }
    }

    /// The directory's name. As in Kafka, the topic name is truncated if the suffix would make it exceed 255 bytes.
    pub fn directory_name(&self) -> String {
        let suffix = match self.stage {
            DirectoryStage::Live => format!("-{}", self.partition),
            DirectoryStage::Delete(id) => format!("-{}.{}-delete", self.partition, id.simple()),
            DirectoryStage::Future(id) => format!("-{}.{}-future", self.partition, id.simple()),
            DirectoryStage::Stray(id) => format!("-{}.{}-stray", self.partition, id.simple()),
        };
        let room = DIRECTORY_NAME_BYTES_MAX.saturating_sub(suffix.len());
        let topic = self.topic.get(..room).unwrap_or(&self.topic);
        format!("{topic}{suffix}")
    }

    /// Parses a directory name. `None` unless it has a legal topic name and a partition number in canonical form.
    pub fn parse(name: &str) -> Option<Self> {
        let (stem, stage) = split_directory_stage(name).unwrap_or((name, DirectoryStage::Live));
        let (topic, number) = stem.rsplit_once('-')?;
        check_topic_name(topic).ok()?;
        let partition: i32 = number.parse().ok()?;
        let canonical = partition >= 0 && number == partition.to_string();
        canonical.then(|| Self { topic: topic.to_owned(), partition, stage })
    }
}

fn split_directory_stage(name: &str) -> Option<(&str, DirectoryStage)> {
    let (stem, tail) = name.rsplit_once('.')?;
    let (id, stage) = tail.split_once('-')?;
    let id = (id.len() == 32).then(|| Uuid::try_parse(id).ok())??;
    match stage {
        "delete" => Some((stem, DirectoryStage::Delete(id))),
        "future" => Some((stem, DirectoryStage::Future(id))),
        "stray" => Some((stem, DirectoryStage::Stray(id))),
        _ => None,
    }
}

/// The kinds of file that belong to a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileKind {
    Log,
    Index,
    TimeIndex,
    Snapshot,
    TransactionIndex,
}

impl FileKind {
    pub const ALL: [FileKind; 5] =
        [FileKind::Log, FileKind::Index, FileKind::TimeIndex, FileKind::Snapshot, FileKind::TransactionIndex];

    /// The file's path, with Kafka's name for it, such as `00000000000000000000.log`.
    pub fn path(self, directory: &Path, base_offset: i64) -> PathBuf {
        self.path_at(directory, Offset::new(base_offset))
    }

    /// [`path`](Self::path) for an [`Offset`].
    pub fn path_at(self, directory: &Path, base_offset: Offset) -> PathBuf {
        let kind = match self {
            FileKind::Log => SegmentFileKind::Log,
            FileKind::Index => SegmentFileKind::OffsetIndex,
            FileKind::TimeIndex => SegmentFileKind::TimeIndex,
            FileKind::Snapshot => SegmentFileKind::ProducerSnapshot,
            FileKind::TransactionIndex => SegmentFileKind::TransactionIndex,
        };
        directory.join(SegmentFile::live(base_offset.get(), kind).file_name())
    }
}

/// The path of a live file with the suffix for `stage`.
pub fn staged(live: &Path, stage: FileStage) -> PathBuf {
    let mut name = live.as_os_str().to_owned();
    name.push(stage.suffix());
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn segment_file_names_match_kafka() {
        let log = SegmentFile::live(188, SegmentFileKind::Log);
        assert_eq!(log.file_name(), "00000000000000000188.log");
        assert_eq!(SegmentFile::parse("00000000000000000188.log"), Some(log));
        let swap =
            SegmentFile { base_offset: i64::MAX, kind: SegmentFileKind::TimeIndex, stage: FileStage::Swap };
        assert_eq!(swap.file_name(), "09223372036854775807.timeindex.swap");
        for other in [
            "188.log",
            "00000000000000000188",
            "00000000000000000188.log.",
            "+0000000000000000188.log",
            "99999999999999999999.log",
            "00000000000000000188.log.deleted.swap",
            "leader-epoch-checkpoint",
            "ä0000000000000000000.log",
        ] {
            assert_eq!(SegmentFile::parse(other), None, "{other}");
        }
    }

    #[test]
    fn partition_directory_names_match_kafka() {
        let live = PartitionDirectory::live("seg.t-1", 0);
        assert_eq!(live.directory_name(), "seg.t-1-0");
        assert_eq!(PartitionDirectory::parse("seg.t-1-0"), Some(live.clone()));
        let id = Uuid::from_u128(7);
        let deleted = PartitionDirectory { stage: DirectoryStage::Delete(id), ..live };
        assert_eq!(deleted.directory_name(), "seg.t-1-0.00000000000000000000000000000007-delete");
        assert_eq!(PartitionDirectory::parse(&deleted.directory_name()), Some(deleted));
        for other in [
            "topic",
            "topic-",
            "-0",
            "topic--1x",
            "topic-01",
            "topic-2147483648",
            "a b-0",
            "..-0",
            "t-0.7-delete",
        ] {
            assert_eq!(PartitionDirectory::parse(other), None, "{other}");
        }
    }

    #[test]
    fn a_long_topic_name_is_truncated_to_fit_the_directory_name() {
        let topic = "t".repeat(TOPIC_NAME_CHARS_MAX);
        let stage = DirectoryStage::Delete(Uuid::from_u128(u128::MAX));
        let name = PartitionDirectory { topic, partition: 12, stage }.directory_name();
        assert_eq!(name.len(), 255);
        assert_eq!(PartitionDirectory::parse(&name).map(|parsed| parsed.stage), Some(stage));
    }

    #[test]
    fn illegal_topic_names_are_rejected() {
        assert_eq!(check_topic_name(""), Err(IllegalTopicName::Empty));
        assert_eq!(check_topic_name(".."), Err(IllegalTopicName::Dots));
        assert_eq!(check_topic_name(&"t".repeat(250)), Err(IllegalTopicName::TooLong));
        assert_eq!(check_topic_name("a/b"), Err(IllegalTopicName::Character));
        assert_eq!(check_topic_name("ä"), Err(IllegalTopicName::Character));
        assert_eq!(check_topic_name("A.b_c-9"), Ok(()));
    }

    proptest! {
        #[test]
        fn directories_round_trip(topic in "[a-zA-Z0-9._-]{1,200}", partition in 0i32.., id: u128, stage in 0..4) {
            prop_assume!(check_topic_name(&topic).is_ok());
            let id = Uuid::from_u128(id);
            let stage = match stage {
                0 => DirectoryStage::Live,
                1 => DirectoryStage::Delete(id),
                2 => DirectoryStage::Future(id),
                _ => DirectoryStage::Stray(id),
            };
            let directory = PartitionDirectory { topic, partition, stage };
            prop_assert_eq!(PartitionDirectory::parse(&directory.directory_name()), Some(directory));
        }

        #[test]
        fn arbitrary_names_do_not_panic(name: String) {
            let _ = PartitionDirectory::parse(&name);
            if let Some(file) = SegmentFile::parse(&name) {
                prop_assert_eq!(file.file_name(), name);
            }
        }
    }
}
