//! Splits stdin into lines like Java's `BufferedReader`: at `\n`, `\r` or `\r\n`. The last line needs no terminator.
//!
//! The input is UTF-8, unless a byte-order mark says otherwise. The mark is dropped. Java keeps it as part of the
//! first key, so that lookups of that key fail.
//!
//! The descriptor is read only when it is readable, so that signals and delivery reports are handled while a
//! terminal is idle. The length of a line is limited, since no record may be larger.

use std::io::{self, Read};

use crate::bounds::{LINE_BYTES_MAX, READ_BYTES};

/// Decodes its input, and splits it into lines.
pub struct LineSplitter {
    decoder: encoding_rs::Decoder,
    pending: String,
    /// Bytes of `pending` that belong to lines already taken.
    taken: usize,
    /// The number of bytes after `taken` that are known to contain no line terminator.
    searched: usize,
    /// The last line ended with `\r`: a `\n` that follows belongs to it.
    skip_newline: bool,
    ended: bool,
}

impl Default for LineSplitter {
    fn default() -> Self {
        let (decoder, pending) = (encoding_rs::UTF_8.new_decoder(), String::new());
        Self { decoder, pending, taken: 0, searched: 0, skip_newline: false, ended: false }
    }
}

impl LineSplitter {
    /// Reads once from `input`. A read of zero bytes means end of input, and must be the last.
    ///
    /// # Errors
    /// If the read fails, or a line exceeds the limit.
    pub fn fill(&mut self, input: &mut dyn Read) -> io::Result<()> {
        self.pending.drain(..self.taken);
        self.taken = 0;
        if self.pending.len() > LINE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "an input line exceeds the maximum record size of {LINE_BYTES_MAX} bytes"
            )));
        }
        let mut bytes = vec![0; READ_BYTES];
        let read = input.read(&mut bytes)?;
        self.ended = read == 0;
        let room = self.decoder.max_utf8_buffer_length(read).expect("a read is too small to overflow");
        self.pending.reserve(room);
        let _has_room_for_all = self.decoder.decode_to_string(&bytes[..read], &mut self.pending, self.ended);
        Ok(())
    }

    /// The next complete line, without its terminator.
    pub fn take(&mut self) -> Option<&str> {
        if self.skip_newline && self.pending.as_bytes().get(self.taken) == Some(&b'\n') {
            self.taken += 1;
            self.skip_newline = false;
        }
        let start = self.taken;
        let from = start + self.searched;
        let end = memchr::memchr2(b'\n', b'\r', &self.pending.as_bytes()[from..]).map(|at| from + at);
        let Some(end) = end else {
            self.searched = self.pending.len() - start;
            return self.take_last(start);
        };
        self.skip_newline = self.pending.as_bytes()[end] == b'\r';
        self.taken = end + 1;
        self.searched = 0;
        Some(&self.pending[start..end])
    }

    fn take_last(&mut self, start: usize) -> Option<&str> {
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
                lines.push(line.to_owned());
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
    fn a_byte_order_mark_selects_the_encoding_and_is_dropped() {
        for piece in 1..12 {
            assert_eq!(lines("\u{feff}k\tv\r\n\u{feff}w".as_bytes(), piece), ["k\tv", "\u{feff}w"]);
            assert_eq!(lines("\u{feff}\u{feff}".as_bytes(), piece), ["\u{feff}"]);
            assert_eq!(lines("\u{fec0}".as_bytes(), piece), ["\u{fec0}"]);
            assert_eq!(lines(b"\xff\xfek\0\r\0\n\0\xe9\0", piece), ["k", "é"]);
            assert_eq!(lines(b"\xef\na\xc3", piece), ["\u{fffd}", "a\u{fffd}"]);
        }
        assert!(lines("\u{feff}".as_bytes(), 1).is_empty());
    }
}
