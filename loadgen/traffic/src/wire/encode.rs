//! Writing Kafka's primitive types, and the frame and header around a request.

use super::Api;

/// The `client.id` that brokers see in their logs and quotas.
pub const CLIENT_ID: &str = "thalweg-loadgen";

/// Builds one length-prefixed request.
#[derive(Debug)]
pub struct Encoder {
    bytes: Vec<u8>,
}

impl Encoder {
    /// Starts a request with header v1; the length prefix is filled by [`Encoder::finish`].
    pub fn request(api: Api, correlation: i32) -> Self {
        let mut e = Self { bytes: Vec::with_capacity(256) };
        e.i32(0);
        e.i16(api.key);
        e.i16(api.version);
        e.i32(correlation);
        e.string(CLIENT_ID);
        e
    }

    pub fn i8(&mut self, v: i8) {
        self.bytes.push(v as u8);
    }

    pub fn i16(&mut self, v: i16) {
        self.bytes.extend_from_slice(&v.to_be_bytes());
    }

    pub fn i32(&mut self, v: i32) {
        self.bytes.extend_from_slice(&v.to_be_bytes());
    }

    pub fn i64(&mut self, v: i64) {
        self.bytes.extend_from_slice(&v.to_be_bytes());
    }

    /// Array length. Callers build arrays far below `i32::MAX` elements.
    pub fn count(&mut self, n: usize) {
        self.i32(i32::try_from(n).unwrap_or(i32::MAX));
    }

    /// A string; names longer than `i16::MAX` are refused when options are parsed.
    pub fn string(&mut self, s: &str) {
        self.i16(i16::try_from(s.len()).unwrap_or(i16::MAX));
        self.bytes.extend_from_slice(s.as_bytes());
    }

    pub fn bytes(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.bytes.extend_from_slice(bytes);
    }

    /// A byte string with the content that `write` encodes.
    pub fn sized(&mut self, write: impl FnOnce(&mut Self)) {
        let mut inner = Self { bytes: Vec::new() };
        write(&mut inner);
        self.bytes(&inner.bytes);
    }

    pub fn reserve(&mut self, additional_bytes: usize) {
        self.bytes.reserve(additional_bytes);
    }

    pub fn null_string(&mut self) {
        self.i16(-1);
    }

    /// Finishes a request whose last `tail` bytes (a record batch) are sent separately. They count toward the
    /// frame length.
    pub fn finish_with_tail(mut self, tail: usize) -> Vec<u8> {
        let length = i32::try_from(self.bytes.len() - 4 + tail).unwrap_or(i32::MAX);
        self.bytes[..4].copy_from_slice(&length.to_be_bytes());
        self.bytes
    }

    pub fn finish(self) -> Vec<u8> {
        self.finish_with_tail(0)
    }
}

/// The flexible encoding (KIP-482). No tagged field is ever written.
impl Encoder {
    /// Starts a request with header v2.
    pub fn flexible_request(api: Api, correlation: i32) -> Self {
        let mut e = Self::request(api, correlation);
        e.no_tags();
        e
    }

    fn no_tags(&mut self) {
        self.bytes.push(0);
    }

    pub fn uuid(&mut self, id: &[u8; 16]) {
        self.bytes.extend_from_slice(id);
    }

    pub fn compact_count(&mut self, n: usize) {
        self.unsigned_varint(n + 1);
    }

    fn unsigned_varint(&mut self, mut rest: usize) {
        while rest >= 0x80 {
            self.bytes.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.bytes.push(rest as u8);
    }

    /// A null string or array.
    pub fn compact_null(&mut self) {
        self.bytes.push(0);
    }

    pub fn compact_string(&mut self, s: &str) {
        self.compact_count(s.len());
        self.bytes.extend_from_slice(s.as_bytes());
    }

    /// An array of structures; `write` writes the fields of one.
    pub fn structs<T>(&mut self, all: &[T], mut write: impl FnMut(&mut Self, &T)) {
        self.compact_count(all.len());
        for one in all {
            write(self, one);
            self.no_tags();
        }
    }

    pub fn finish_with_tag(mut self, tag: usize, value: &[u8]) -> Vec<u8> {
        [1, tag, value.len()].into_iter().for_each(|number| self.unsigned_varint(number));
        self.bytes.extend_from_slice(value);
        self.finish()
    }

    pub fn finish_flexible(mut self) -> Vec<u8> {
        self.no_tags();
        self.finish()
    }
}
