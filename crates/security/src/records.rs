//! TLS on in-memory buffers, for non-blocking connections: decrypts received bytes, and collects the records to send.

use std::io::{self, BufRead};

use rustls::{ConnectionCommon, SideData};

/// Decrypts `raw` and passes the plaintext on in pieces. Returns whether the peer has closed the session.
///
/// # Errors
/// The error of the TLS library, wrapped in an `io::Error`.
pub fn decrypt<S: SideData>(
    session: &mut ConnectionCommon<S>,
    mut raw: &[u8],
    mut take: impl FnMut(&[u8]),
) -> io::Result<bool> {
    let mut is_over = false;
    while !raw.is_empty() && !is_over {
        fill(session, &mut raw)?;
        let state = session.process_new_packets();
        let state = state.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        is_over = state.peer_has_closed();
        let mut reader = session.reader();
        // `fill_buf` returns `WouldBlock` when no plaintext is left, and an empty slice after the peer's close_notify.
        while let Ok(some) = reader.fill_buf() {
            let count = some.len();
            if count == 0 {
                break;
            }
            take(some);
            reader.consume(count);
        }
    }
    Ok(is_over)
}

/// Gives the library as much of `raw` as its buffer takes, which is at least one record.
///
/// The library reads 4 KiB at a time. Each attempt to process an incomplete record moves its buffer onto
/// itself, and musl's `memmove` does that one byte at a time.
fn fill<S: SideData>(session: &mut ConnectionCommon<S>, raw: &mut &[u8]) -> io::Result<()> {
    session.read_tls(raw)?;
    // A full buffer is an error. If processing does not empty it, the next call reports that.
    while !raw.is_empty() && session.read_tls(raw).is_ok_and(|count| count > 0) {}
    Ok(())
}

/// Takes the TLS records that are waiting to be sent.
pub fn pending<S: SideData>(session: &mut ConnectionCommon<S>) -> Vec<u8> {
    let mut records = Vec::new();
    // Writing to a `Vec` cannot fail.
    while session.wants_write() && session.write_tls(&mut records).is_ok() {}
    records
}

/// Tracks the record boundaries in a stream of TLS records.
#[derive(Debug, Default)]
pub struct Progress {
    /// The bytes of the current record's header that have been seen so far.
    header: [u8; HEADER_BYTES],
    header_bytes: usize,
    /// The bytes of the current record's body that are still missing.
    body_bytes: usize,
}

/// The size of a record header: type, version and length (RFC 8446, section 5.1).
const HEADER_BYTES: usize = 5;

impl Progress {
    /// Advances the position past `raw`.
    pub fn advance(&mut self, mut raw: &[u8]) {
        while !raw.is_empty() {
            let missing =
                if self.body_bytes > 0 { self.body_bytes } else { HEADER_BYTES - self.header_bytes };
            let (some, rest) = raw.split_at(missing.min(raw.len()));
            raw = rest;
            if self.body_bytes > 0 {
                self.body_bytes -= some.len();
                continue;
            }
            self.header[self.header_bytes..][..some.len()].copy_from_slice(some);
            self.header_bytes += some.len();
            if let (HEADER_BYTES, [.., high, low]) = (self.header_bytes, self.header) {
                self.body_bytes = usize::from(u16::from_be_bytes([high, low]));
                self.header_bytes = 0;
            }
        }
    }

    /// Whether the stream is at a record boundary.
    pub fn is_between_records(&self) -> bool {
        self.header_bytes == 0 && self.body_bytes == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_boundaries_are_found_at_any_chunk_size() {
        let records = [&[22, 3, 3, 0, 3, 1, 2, 3][..], &[20, 3, 3, 0, 0], &[23, 3, 3, 1, 0], &[7; 256]];
        let ends = [0, 8, 13, 13 + 5 + 256];
        let stream = records.concat();
        for step in [1, 2, 3, 7, 300] {
            let (mut progress, mut passed) = (Progress::default(), 0);
            assert!(progress.is_between_records());
            for some in stream.chunks(step) {
                progress.advance(some);
                passed += some.len();
                assert_eq!(progress.is_between_records(), ends.contains(&passed), "{step}: behind {passed}");
            }
        }
    }
}
