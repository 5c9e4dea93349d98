//! Work on thousands of a group's offsets, done ahead over many turns of the event loop.
//!
//! A request still takes effect in one turn. It uses the draft only if the offsets have not changed since the draft began, and
//! otherwise does the work again without yielding.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::Io;

use super::slot::Slot;
use crate::bounds::OFFSETS_PER_YIELD;
use crate::offset::CommittedOffset;

/// A partition, and its offset if one is stored.
pub(super) type Entry<'a> = (&'a StrBytes, i32, Option<&'a CommittedOffset>);

/// Items that were computed from one version of a group's offsets.
pub(super) struct Draft<T> {
    slot: Rc<Slot>,
    version: u64,
    items: Vec<T>,
}

impl<T> Draft<T> {
    /// Lets `add` turn the entries of `partitions`, or all entries, into items, some in each turn. None if there are so few that
    /// one turn is enough, or if the offsets change meanwhile.
    pub(super) async fn new(
        io: &Io,
        slot: Rc<Slot>,
        partitions: Option<&[(StrBytes, i32)]>,
        add: impl Fn(&mut Vec<T>, &[Entry<'_>]),
    ) -> Option<Draft<T>> {
        let count = partitions.map_or_else(|| slot.offsets.borrow().len(), <[_]>::len);
        if count <= 2 * OFFSETS_PER_YIELD {
            return None;
        }
        let (version, mut items, mut last) = (slot.offsets_version.get(), Vec::new(), None);
        for first in (0..count).step_by(OFFSETS_PER_YIELD) {
            {
                let offsets = slot.offsets.borrow();
                let entries: Vec<Entry<'_>> = match partitions {
                    Some(named) => {
                        let some = named[first..].iter().take(OFFSETS_PER_YIELD);
                        some.map(|(topic, index)| (topic, *index, offsets.get(topic, *index))).collect()
                    }
                    None => offsets.entries_after(last).take(OFFSETS_PER_YIELD).collect(),
                };
                last = entries.last().map(|&(topic, index, _)| (topic.clone(), index));
                add(&mut items, &entries);
            }
            io.yield_now().await;
            if slot.offsets_version.get() != version {
                return None;
            }
        }
        Some(Draft { slot, version, items })
    }

    /// The items, if they are those of the current offsets of `slot`.
    pub(super) fn if_current(self, slot: &Rc<Slot>) -> Option<Vec<T>> {
        (Rc::ptr_eq(&self.slot, slot) && slot.offsets_version.get() == self.version).then_some(self.items)
    }
}
