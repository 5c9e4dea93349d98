//! What is known against a replica's log, and the name of the file that stores it. Pure; no I/O.
//!
//! The file is empty, so a full disk takes it and a crash cannot tear it. It is in the log directory, so it outlives a missing
//! partition directory and a lost checkpoint. A partition may have several for a moment, which are [merged](Standing::merged).

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::PartitionId;

use super::sidecar::{number, partition, partition_name};

/// How a log falls short of its partition's history. The default is a log against which nothing is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The log may lack records that this broker has acknowledged, as after the restore of an older copy.
    pub is_incomplete: bool,
    /// The log has started at this offset, and no deletion explains that. Its first segments may have been removed by hand.
    pub trimmed_below: Option<Offset>,
    /// A read has failed at this offset.
    pub damaged_at: Option<Offset>,
    /// Compaction has removed tombstones or transaction markers below this offset. A replica that ends before it can never get them.
    pub purged_below: Option<Offset>,
    /// While the log is compacted no further than this, each of its segments ends where the next one begins. A cleaner that leaves gaps
    /// there, such as Kafka's, does not raise it.
    pub sealed_below: Option<Offset>,
}

impl Standing {
    pub const COMPLETE: Standing = Standing {
        is_incomplete: false,
        trimmed_below: None,
        damaged_at: None,
        purged_below: None,
        sealed_below: None,
    };
    pub const INCOMPLETE: Standing = Standing { is_incomplete: true, ..Standing::COMPLETE };

    pub fn trimmed_below(offset: Offset) -> Standing {
        Standing { trimmed_below: Some(offset), ..Standing::COMPLETE }
    }

    pub fn damaged_at(offset: Offset) -> Standing {
        Standing { damaged_at: Some(offset), ..Standing::COMPLETE }
    }

    pub fn purged_below(offset: Offset) -> Standing {
        Standing { purged_below: Some(offset), ..Standing::COMPLETE }
    }

    pub fn sealed_below(offset: Offset) -> Standing {
        Standing { sealed_below: Some(offset), ..Standing::COMPLETE }
    }

    /// The facts of both. Of two damaged places, the first is kept.
    #[must_use]
    pub fn merged(self, other: Standing) -> Standing {
        Standing {
            is_incomplete: self.is_incomplete || other.is_incomplete,
            trimmed_below: self.trimmed_below.max(other.trimmed_below),
            damaged_at: self.damaged_at.into_iter().chain(other.damaged_at).min(),
            purged_below: self.purged_below.max(other.purged_below),
            sealed_below: self.sealed_below.max(other.sealed_below),
        }
    }

    /// Whether a log starts at `log_start` only because segments are missing. A deletion beyond that offset has made up for them.
    pub fn is_trimmed(self, log_start: Offset) -> bool {
        self.trimmed_below >= Some(log_start)
    }

    /// `thalweg-standing.TOPICID.N[.incomplete][.trimmed-OFFSET][.damaged-OFFSET][.purged-OFFSET][.sealed-OFFSET]`
    pub fn file_name(self, partition: PartitionId) -> String {
        let offsets = [
            ("trimmed", self.trimmed_below),
            ("damaged", self.damaged_at),
            ("purged", self.purged_below),
            ("sealed", self.sealed_below),
        ];
        let offsets = offsets.into_iter().filter_map(|(fact, offset)| Some(format!(".{fact}-{}", offset?)));
        let incomplete = if self.is_incomplete { ".incomplete" } else { "" };
        format!("thalweg-standing.{}{incomplete}{}", partition_name(partition), String::from_iter(offsets))
    }

    /// The inverse of [`file_name`](Self::file_name). A fact of a later version makes the log count as incomplete. Up to release 0.4.0,
    /// each fact had a file of its own.
    pub fn parse(name: &str) -> Option<(PartitionId, Standing)> {
        let parts = &mut name.strip_prefix("thalweg-")?.split('.');
        let (kind, id) = (parts.next()?, partition(parts)?);
        let standing = match kind {
            "standing" => parts.map(Standing::of_fact).fold(Standing::COMPLETE, Standing::merged),
            "rewound" => Standing::INCOMPLETE,
            "trimmed" => Standing::trimmed_below(Offset::new(number(parts)?)),
            "corrupt" => Standing::damaged_at(Offset::new(number(parts)?)),
            _ => return None,
        };
        parts.next().is_none().then_some((id, standing))
    }

    fn of_fact(fact: &str) -> Standing {
        match fact.split_once('-').map(|(name, offset)| (name, offset.parse().map(Offset::new))) {
            Some(("trimmed", Ok(offset))) => Standing::trimmed_below(offset),
            Some(("damaged", Ok(offset))) => Standing::damaged_at(offset),
            Some(("purged", Ok(offset))) => Standing::purged_below(offset),
            Some(("sealed", Ok(offset))) => Standing::sealed_below(offset),
            _ => Standing::INCOMPLETE,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    const ID: PartitionId = PartitionId { topic: Uuid::from_u128(0xab), index: 3 };

    fn parse(kind: &str, rest: &str) -> Option<Standing> {
        let parsed = Standing::parse(&format!("thalweg-{kind}.{}.3{rest}", ID.topic.simple()));
        parsed.inspect(|(id, _)| assert_eq!(*id, ID)).map(|(_, standing)| standing)
    }

    proptest! {
        #[test]
        fn file_names_round_trip(is_incomplete: bool, offsets in prop::array::uniform4(prop::option::of(0..i64::MAX))) {
            let [trimmed_below, damaged_at, purged_below, sealed_below] = offsets.map(|offset| offset.map(Offset::new));
            let standing = Standing { is_incomplete, trimmed_below, damaged_at, purged_below, sealed_below };
            prop_assert!(standing.file_name(ID).len() <= 255);
            prop_assert_eq!(Standing::parse(&standing.file_name(ID)), Some((ID, standing)));
        }
    }

    #[test]
    fn the_marker_files_of_release_0_4_0_are_read() {
        assert_eq!(parse("rewound", ""), Some(Standing::INCOMPLETE));
        assert_eq!(parse("trimmed", ".40"), Some(Standing::trimmed_below(Offset::new(40))));
        assert_eq!(parse("corrupt", ".7"), Some(Standing::damaged_at(Offset::new(7))));
        assert_eq!([parse("rewound", ".tmp"), parse("trimmed", ""), parse("held", ".7")], [None; 3]);
    }

    #[test]
    fn a_fact_that_is_not_understood_makes_the_log_incomplete() {
        let expected = Standing::INCOMPLETE.merged(Standing::purged_below(Offset::new(9)));
        assert_eq!(parse("standing", ".purged-9.forked-12"), Some(expected));
    }
}
