//! The three kinds of number by which logs and journals count. Released interfaces have bare integers, and convert at their edge.

use std::ops::Add;

use thalweg_engine_io::io::PAGE_BYTES;

/// The offset of a record in its partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offset(i64);

/// A byte position in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(u64);

/// The number of a commit within its journal and generation, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sequence(u64);

impl Offset {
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
