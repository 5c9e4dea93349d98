//! The three kinds of number by which logs and journals count. The wire protocol and stored formats have bare integers,
//! and convert at their edge: a stored struct has a method, such as `base` or `end`, that returns its field as an [`Offset`].

use std::fmt;
use std::ops::{Add, Range, Sub};

use thalweg_engine_io::io::PAGE_BYTES;

/// The offset of a record in its partition.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Offset(i64);

/// A byte position in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(u64);

/// The number of a commit within its journal and generation, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sequence(u64);

impl Offset {
    /// Kafka's -1, which stands for no offset.
    pub const UNKNOWN: Offset = Offset(-1);
    pub const ZERO: Offset = Offset(0);
    pub const MIN: Offset = Offset(i64::MIN);
    pub const MAX: Offset = Offset(i64::MAX);

    #[inline]
    pub const fn new(offset: i64) -> Offset {
        Offset(offset)
    }

    /// The offset that follows a batch with this last offset.
    #[inline]
    pub fn after(last_offset: i64) -> Offset {
        Offset(last_offset + 1)
    }

    #[inline]
    pub const fn get(self) -> i64 {
        self.0
    }

    #[inline]
    pub fn next(self) -> Offset {
        self + 1
    }

    /// The offset so many records later, if there is one.
    #[inline]
    pub fn checked_add(self, records: i64) -> Option<Offset> {
        self.0.checked_add(records).map(Offset)
    }

    #[inline]
    pub fn saturating_add(self, records: i64) -> Offset {
        Offset(self.0.saturating_add(records))
    }

    #[inline]
    pub fn saturating_sub(self, records: i64) -> Offset {
        Offset(self.0.saturating_sub(records))
    }

    #[inline]
    pub fn range(offsets: Range<i64>) -> Range<Offset> {
        Offset(offsets.start)..Offset(offsets.end)
    }

    /// The inverse of [`Offset::range`].
    #[inline]
    pub fn bare(offsets: Range<Offset>) -> Range<i64> {
        offsets.start.0..offsets.end.0
    }
}

/// The offset so many records later.
impl Add<i64> for Offset {
    type Output = Offset;

    #[inline]
    fn add(self, records: i64) -> Offset {
        Offset(self.0 + records)
    }
}

/// The offset so many records earlier.
impl Sub<i64> for Offset {
    type Output = Offset;

    #[inline]
    fn sub(self, records: i64) -> Offset {
        Offset(self.0 - records)
    }
}

/// The number of offsets between the two.
impl Sub for Offset {
    type Output = i64;

    #[inline]
    fn sub(self, earlier: Offset) -> i64 {
        self.0 - earlier.0
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The bare number, as in messages that print a range or a list of offsets.
impl fmt::Debug for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Position {
    #[inline]
    pub const fn new(position: u64) -> Position {
        Position(position)
    }

    #[inline]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The start of the page that holds this position, and the distance from there.
    #[inline]
    pub fn split_page(self) -> (Position, usize) {
        let within = self.0 % PAGE_BYTES as u64;
        (Position(self.0 - within), within as usize)
    }

    #[inline]
    pub fn is_page_aligned(self) -> bool {
        self.split_page().1 == 0
    }
}

impl Add<usize> for Position {
    type Output = Position;

    #[inline]
    fn add(self, bytes: usize) -> Position {
        Position(self.0 + bytes as u64)
    }
}

impl Sequence {
    /// Precedes the first commit.
    pub const NONE: Sequence = Sequence(0);

    #[inline]
    pub const fn new(sequence: u64) -> Sequence {
        Sequence(sequence)
    }

    #[inline]
    pub const fn get(self) -> u64 {
        self.0
    }

    #[inline]
    pub fn next(self) -> Sequence {
        Sequence(self.0 + 1)
    }
}
