//! Bounds in bytes for tables that are keyed by text from clients.
//!
//! A table bounds the number of its entries, which bounds the bytes of names of usual length. Longer names,
//! of up to 32 KiB, share a budget: exhausting it blocks only other long names. Entries that are already
//! stored are always loaded.

use crate::bounds::{LONG_NAMES_BYTES_MAX, METADATA_ENTRIES_MAX, USUAL_NAME_BYTES_MAX};

/// The bytes that a name of this length takes from the budget for long names.
pub fn long_bytes(name_bytes: usize) -> usize {
    if name_bytes > USUAL_NAME_BYTES_MAX { name_bytes } else { 0 }
}

/// Whether a name of `name_bytes` fits into a table whose long names take `used` bytes.
pub fn fits(used: usize, name_bytes: usize) -> bool {
    long_bytes(name_bytes) == 0 || used + name_bytes <= LONG_NAMES_BYTES_MAX
}

/// How full a table of the metadata is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Occupancy {
    entries: usize,
    long_bytes: usize,
}

impl Occupancy {
    /// The error message for a client when the table is full.
    pub const FULL: &str = "The limit of 1000000 entries, or of 16 MiB of names longer than 255 bytes, is reached. Delete some first.";

    /// The occupancy of a table whose entries have these sizes.
    pub fn of(sizes: impl Iterator<Item = usize>) -> Occupancy {
        let (entries, long_bytes) =
            sizes.fold((0, 0), |(entries, long), bytes| (entries + 1, long + long_bytes(bytes)));
        Occupancy { entries, long_bytes }
    }

    /// Counts a new entry, if there is room for it.
    pub fn admit(&mut self, bytes: usize) -> bool {
        let has_room = self.entries < METADATA_ENTRIES_MAX && fits(self.long_bytes, bytes);
        if has_room {
            self.add(bytes);
        }
        has_room
    }

    /// Counts an entry that is stored, whether or not there is room for it.
    pub fn add(&mut self, bytes: usize) {
        self.entries += 1;
        self.long_bytes += long_bytes(bytes);
    }

    /// Stops counting an entry that was added with this size.
    pub fn remove(&mut self, bytes: usize) {
        self.entries -= 1;
        self.long_bytes -= long_bytes(bytes);
    }
}

const _: () = assert!(
    METADATA_ENTRIES_MAX == 1_000_000 && LONG_NAMES_BYTES_MAX == 16 << 20 && USUAL_NAME_BYTES_MAX == 255,
    "as Occupancy::FULL says"
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_keep_out_only_long_names() {
        let mut occupancy = Occupancy::of([LONG_NAMES_BYTES_MAX - 300, 200].into_iter());
        assert_eq!([301, 300, 256, 255].map(|bytes| occupancy.admit(bytes)), [false, true, false, true]);
    }

    #[test]
    fn usual_names_are_bounded_by_their_number() {
        let mut occupancy = Occupancy::of(std::iter::repeat_n(1, METADATA_ENTRIES_MAX - 1));
        assert!(occupancy.admit(1) && !occupancy.admit(1));
    }
}
