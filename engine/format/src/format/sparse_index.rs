//! What the offset index and the time index share: both are sorted arrays of fixed-size entries.

/// Defines an index's view and appender. The calling module adds `ENTRY_BYTES`, the view's `entry`, and
/// whatever else depends on the layout of an entry.
macro_rules! sparse_index {
    ($View:ident, $Appender:ident, $Entry:ident) => {
        /// Reads the entries of an index file's bytes.
        #[derive(Debug, Clone, Copy)]
        pub struct $View<'a> {
            base_offset: i64,
            bytes: &'a [u8],
            entries: usize,
        }

        impl<'a> $View<'a> {
            pub fn base_offset(&self) -> i64 {
                self.base_offset
            }

            /// The number of entries, excluding preallocated zeros.
            pub fn len(&self) -> usize {
                self.entries
            }

            pub fn is_empty(&self) -> bool {
                self.entries == 0
            }

            /// The bytes of the entries, which is the file's content once it is trimmed.
            pub fn trimmed(&self) -> &'a [u8] {
                self.bytes.get(..self.entries * ENTRY_BYTES).unwrap_or_default()
            }

            pub fn last(&self) -> Option<$Entry> {
                self.entry(self.entries.checked_sub(1)?)
            }

            pub fn iter(&self) -> impl Iterator<Item = $Entry> + use<'a> {
                let view = *self;
                (0..view.entries).filter_map(move |n| view.entry(n))
            }

            /// The number of entries below `offset`, which remain if the log is truncated there.
            pub fn entries_below(&self, offset: i64) -> usize {
                self.count_while(|entry| entry.offset < offset)
            }

            /// The number of entries for which `is_before` holds. They must form a prefix.
            fn count_while(&self, is_before: impl Fn($Entry) -> bool) -> usize {
                partition_point(self.entries, |n| self.entry(n).is_some_and(&is_before))
            }
        }

        /// Encodes entries in order. It keeps only the last entry and a count: the caller owns the output buffer and
        /// may write it to disk at any time.
        #[derive(Debug, Clone)]
        pub struct $Appender {
            base_offset: i64,
            entries: usize,
            entries_max: usize,
            last: Option<$Entry>,
        }

        impl $Appender {
            /// Creates an appender for as many entries as fit `index_bytes_max`, which is `segment.index.bytes`.
            pub fn new(base_offset: i64, index_bytes_max: usize) -> Self {
                Self { base_offset, entries: 0, entries_max: index_bytes_max / ENTRY_BYTES, last: None }
            }

            /// Creates an appender that continues after the entries of `view`.
            pub fn resume(view: &$View<'_>, index_bytes_max: usize) -> Self {
                Self {
                    entries: view.len(),
                    last: view.last(),
                    ..Self::new(view.base_offset, index_bytes_max)
                }
            }

            pub fn entries(&self) -> usize {
                self.entries
            }

            pub fn last(&self) -> Option<$Entry> {
                self.last
            }
        }
    };
}
