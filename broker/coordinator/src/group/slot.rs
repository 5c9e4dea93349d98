//! The slot of one group id: its group, of any kind, and its committed offsets. All kinds share one namespace.

use std::cell::{Cell, RefCell};

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;

use super::classic::{self, Phase};
use super::consumer::ConsumerGroup;
use super::share::ShareGroup;
use crate::offset::Offsets;
use crate::runtime::Timer;

/// The protocol by which a group's members get their partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    Classic,
    /// The consumer group protocol of KIP-848.
    Consumer,
    /// Share groups (KIP-932).
    Share,
}

impl Kind {
    pub const ALL: [Kind; 3] = [Kind::Classic, Kind::Consumer, Kind::Share];

    /// Kafka's name for the group type.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Classic => "classic",
            Kind::Consumer => "consumer",
            Kind::Share => "share",
        }
    }
}

/// A group's state machine. A group that only stores offsets is an empty classic one.
#[allow(
    clippy::large_enum_variant,
    reason = "it lives in its slot's allocation, and all kinds are of a similar size"
)]
pub(super) enum Group {
    Classic(classic::Group),
    Consumer(ConsumerGroup),
    Share(ShareGroup),
}

impl Group {
    pub(super) fn kind(&self) -> Kind {
        match self {
            Group::Classic(_) => Kind::Classic,
            Group::Consumer(_) => Kind::Consumer,
            Group::Share(_) => Kind::Share,
        }
    }

    /// Kafka's name for the group's state.
    pub(super) fn state_name(&self) -> &'static str {
        match self {
            Group::Classic(group) => group.phase().name(),
            Group::Consumer(group) => group.state_name(),
            Group::Share(group) => group.state_name(),
        }
    }

    /// The generation or group epoch.
    pub(super) fn epoch(&self) -> i32 {
        match self {
            Group::Classic(group) => group.generation(),
            Group::Consumer(group) => group.epoch(),
            Group::Share(group) => group.epoch(),
        }
    }

    pub(super) fn member_count(&self) -> usize {
        match self {
            Group::Classic(group) => group.member_count(),
            Group::Consumer(group) => group.member_count(),
            Group::Share(group) => group.member_count(),
        }
    }

    /// The memory usage of the group's members.
    pub(super) fn held_bytes(&self) -> usize {
        match self {
            Group::Classic(group) => group.held_bytes(),
            Group::Consumer(group) => group.held_bytes(),
            Group::Share(group) => group.held_bytes(),
        }
    }

    /// The group's earliest deadline.
    pub(super) fn due(&self) -> Option<Monotonic> {
        match self {
            Group::Classic(group) => group.due(),
            Group::Consumer(group) => group.due(),
            Group::Share(group) => group.due(),
        }
    }

    /// Whether the group is being deleted. A consumer group or share group is converted to a classic one for
    /// its deletion.
    pub(super) fn is_dead(&self) -> bool {
        matches!(self, Group::Classic(group) if group.phase() == Phase::Dead)
    }
}

/// The state of one group id: the group and its committed offsets.
pub struct Slot {
    pub(super) name: String,
    pub(super) group: RefCell<Group>,
    pub(super) offsets: RefCell<Offsets>,
    /// Grows with each change of `offsets`.
    pub(super) offsets_version: Cell<u64>,
    pub(super) partition: PartitionId,
    pub(super) timer: Timer,
    /// The number of writes in flight whose changes are already applied in memory.
    pub(super) unstored: Cell<usize>,
    /// How often the group has changed its kind.
    pub(super) conversions: Cell<u64>,
    /// The wall-clock time of its last record as another kind than classic. For an empty group, that is when its last member left.
    pub(super) changed_ms: Cell<i64>,
}

impl AsRef<Timer> for Slot {
    fn as_ref(&self) -> &Timer {
        &self.timer
    }
}

impl Slot {
    pub(super) fn kind(&self) -> Kind {
        self.group.borrow().kind()
    }

    /// Whether nothing is left of the group once `removed` of its offsets are gone. A share group stays until it is deleted.
    pub(super) fn is_empty_without(&self, removed: usize) -> bool {
        let is_idle = match &*self.group.borrow() {
            Group::Classic(group) => group.is_idle(),
            Group::Consumer(group) => group.member_count() == 0,
            Group::Share(_) => false,
        };
        is_idle && self.offsets.borrow().len() == removed
    }

    /// The memory usage of the slot, apart from the group's members.
    pub(super) fn bytes(&self) -> usize {
        empty_group_bytes(&self.name) + self.offsets.borrow().bytes()
    }
}

pub(super) fn empty_group_bytes(name: &str) -> usize {
    1536 + 2 * name.len()
}
