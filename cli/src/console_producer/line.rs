//! Splits stdin into lines like Java's `BufferedReader`: at `\n`, `\r` or `\r\n`. The last line needs no terminator.
//!
//! A byte-order mark before the first line is dropped. Java keeps it as part of the first key, so that
//! lookups of that key fail.
//!
//! The descriptor is read only when it is readable, so that signals and delivery reports are handled while a
//! terminal is idle. The length of a line is limited, since no record may be larger.

use std::io::{self, Read};

use crate::bounds::{LINE_BYTES_MAX, READ_BYTES};

/// Byte-order marks of UTF-8 and UTF-16.
const MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

/// Splits its input into lines.
#[derive(Default)]
pub struct LineSplitter {
    /// Whether the start of the input has been checked for a byte-order mark.
    begun: bool,
    pending: Vec<u8>,
    /// Bytes of `pending` that belong to lines already taken.
    taken: usize,
    /// The number of bytes after `taken` that are known to contain no line terminator.
    searched: usize,
    /// The last line ended with `\r`: a `\n` that follows belongs to it.
    skip_newline: bool,
    ended: bool,
}

impl LineSplitter {
    /// Reads once from `input`. A read of zero bytes means end of input.
    ///
    /// # Errors
    /// If the read fails, a line exceeds the limit, or the input is UTF-16.
    pub fn fill(&mut self, input: &mut dyn Read) -> io::Result<()> {
        self.pending.drain(..self.taken);
        self.taken = 0;
        if self.pending.len() > LINE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "an input line exceeds the maximum record size of {LINE_BYTES_MAX} bytes"
            )));
        }
        let start = self.pending.len();
        self.pending.resize(start + READ_BYTES, 0);
        let read = input.read(&mut self.pending[start..]);
        self.pending.truncate(start + *read.as_ref().unwrap_or(&0));
        self.ended = read? == 0;
        self.begin()
    }

    /// Checks for a byte-order mark as soon as enough bytes have arrived.
    fn begin(&mut self) -> io::Result<()> {
        let is_cut = |mark: &&[u8]| mark.len() > self.pending.len() && mark.starts_with(&self.pending);
        if self.begun || !self.ended && MARKS.iter().any(is_cut) {
            return Ok(());
        }
        self.begun = true;
        match self.pending.as_slice() {
            [0xef, 0xbb, 0xbf, ..] => self.taken = 3,
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
                return Err(io::Error::other(
                    "the input is UTF-16: convert it with `iconv -f UTF-16 -t UTF-8`",
                ));
            }
            _ => {}
        }
        Ok(())
    }

    /// The next complete line, without its terminator.
    pub fn take(&mut self) -> Option<&[u8]> {
        if !self.begun {
            return None;
        }
        if self.skip_newline && self.pending.get(self.taken) == Some(&b'\n') {
            self.taken += 1;
            self.skip_newline = false;
        }
        let start = self.taken;
        let from = start + self.searched;
        let end = memchr::memchr2(b'\n', b'\r', &self.pending[from..]).map(|at| from + at);
        let Some(end) = end else {
            self.searched = self.pending.len() - start;
            return self.take_last(start);
        };
        self.skip_newline = self.pending[end] == b'\r';
        self.taken = end + 1;
        self.searched = 0;
        Some(&self.pending[start..end])
    }

    fn take_last(&mut self, start: usize) -> Option<&[u8]> {
        if !self.ended || start == self.pending.len() {
            return None;
        }
        self.taken = self.pending.len();
        self.searched = 0;
        Some(&self.pending[start..])
    }

    /// Whether the input has ended and every line has been taken.
    pub fn is_done(&self) -> bool {
        self.ended && self.taken == self.pending.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All lines of `input`, fed `piece` bytes at a time.
    fn lines(input: &[u8], piece: usize) -> Vec<String> {
        let mut splitter = LineSplitter::default();
        let mut lines = Vec::new();
        let mut pieces = input.chunks(piece);
        while !splitter.is_done() {
            splitter.fill(&mut pieces.next().unwrap_or_default()).unwrap();
            while let Some(line) = splitter.take() {
                lines.push(String::from_utf8(line.to_vec()).unwrap());
            }
        }
        lines
    }

    #[test]
    fn lines_are_split_as_in_java_at_any_read_size() {
        for piece in 1..12 {
            assert_eq!(
                lines(b"a\nbc\r\nd\re\n\n\r\n\rlast", piece),
                ["a", "bc", "d", "e", "", "", "", "last"]
            );
            assert_eq!(lines(b"one\n", piece), ["one"]);
            assert_eq!(lines(b"\r\n", piece), [""]);
        }
        assert!(lines(b"", 1).is_empty());
    }

    #[test]
    fn a_byte_order_mark_is_not_part_of_the_first_line() {
        for piece in 1..12 {
            assert_eq!(lines("\u{feff}k\tv\r\n\u{feff}w".as_bytes(), piece), ["k\tv", "\u{feff}w"]);
            assert_eq!(lines("\u{feff}\u{feff}".as_bytes(), piece), ["\u{feff}"]);
            assert_eq!(lines("\u{fec0}".as_bytes(), piece), ["\u{fec0}"]);
        }
        assert!(lines("\u{feff}".as_bytes(), 1).is_empty());
        let refused = LineSplitter::default().fill(&mut b"\xff\xfek\0".as_slice()).unwrap_err();
        assert!(refused.to_string().contains("iconv -f UTF-16"), "{refused}");
    }
}
