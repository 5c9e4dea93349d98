//! Encodes records one at a time, for batches whose records differ in more than a few bytes.

use super::put_varint;
use crate::payload::{self, Source, SplitMix, TIMED_HEADER_BYTES, Timed, Verifiable};
use crate::plan::Traffic;

/// The key of the record header that carries a send time.
pub const TIME_HEADER_KEY: &[u8] = b"thalweg.time";
/// The size of that header, with its two length prefixes.
const TIME_HEADER_BYTES: usize = 2 + TIME_HEADER_KEY.len() + TIMED_HEADER_BYTES;

/// The values of one producer.
#[derive(Debug, Clone)]
pub struct Values {
    source: Source,
    /// Spares the draw of a size for each record.
    uniform_bytes: Option<usize>,
    /// The number of the producer's first value in the source.
    first: u64,
    verifiable: bool,
    time: TimePlace,
}

/// Where a record carries its send time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TimePlace {
    Value,
    Header,
    /// No consumer needs it.
    Nowhere,
}

/// One record of a batch.
pub struct Record<'a> {
    /// Its number among the records of its producer.
    pub number: u64,
    /// Its position in the batch, and its time after the batch's first record.
    pub index: usize,
    pub delta_ms: u64,
    pub key: Option<&'a [u8]>,
    pub identity: Verifiable,
    /// `None` if the first record of the batch has the time of this one too.
    pub timed: Option<Timed>,
}

impl Values {
    pub fn new(traffic: &Traffic, run: u32, producer: u32) -> Self {
        let first = SplitMix(u64::from(run) << 32 | u64::from(producer)).next_u64() >> 1;
        Self::of(traffic.source.clone(), first, traffic.verifiable, traffic.is_timed())
    }

    pub fn of(source: Source, first: u64, verifiable: bool, is_timed: bool) -> Self {
        let time = match (source.needs_time_header(), is_timed) {
            (false, _) => TimePlace::Value,
            (true, true) => TimePlace::Header,
            (true, false) => TimePlace::Nowhere,
        };
        Self {
            uniform_bytes: source.is_uniform().then(|| source.bytes_max()),
            source,
            first,
            verifiable,
            time,
        }
    }

    pub fn is_uniform(&self) -> bool {
        self.uniform_bytes.is_some()
    }

    /// The size of the value of record `number`.
    pub fn bytes(&self, number: u64) -> usize {
        self.uniform_bytes.unwrap_or_else(|| self.source.bytes(self.first + number))
    }

    /// The key of record `number`, if the payload file has keys.
    #[inline]
    pub fn key(&self, number: u64) -> Option<&[u8]> {
        if let Source::File(file) = &self.source { file.key(self.first + number) } else { None }
    }

    /// The total size of the values of these records.
    pub fn total_bytes(&self, numbers: impl ExactSizeIterator<Item = u64>) -> u64 {
        match self.uniform_bytes {
            Some(bytes) => (bytes * numbers.len()) as u64,
            None => numbers.map(|number| self.bytes(number) as u64).sum(),
        }
    }

    /// What a send time adds to the size of a record.
    pub fn time_bytes(&self) -> usize {
        if self.time == TimePlace::Header { TIME_HEADER_BYTES } else { 0 }
    }

    /// Appends the encoded record to `out`.
    pub fn put(&self, record: &Record<'_>, out: &mut Vec<u8>) {
        let value_bytes = self.bytes(record.number);
        let header = record.timed.filter(|_| self.time == TimePlace::Header);
        let fields = fields_bytes(record.key.map_or(0, <[u8]>::len), value_bytes);
        let body =
            body_bytes(record.index, record.delta_ms, fields) + header.map_or(0, |_| TIME_HEADER_BYTES);
        put_varint(body as i64, out);
        out.push(0);
        put_varint(record.delta_ms as i64, out);
        put_varint(record.index as i64, out);
        put_varint(record.key.map_or(-1, |key| key.len() as i64), out);
        out.extend_from_slice(record.key.unwrap_or_default());
        self.write_value(record, put_field(value_bytes, out));
        put_varint(header.is_some().into(), out);
        if let Some(timed) = header {
            put_field(TIME_HEADER_KEY.len(), out).copy_from_slice(TIME_HEADER_KEY);
            payload::write_timed(&timed, put_field(TIMED_HEADER_BYTES, out));
        }
    }

    fn write_value(&self, record: &Record<'_>, value: &mut [u8]) {
        if self.verifiable {
            return payload::write_verifiable(&record.identity, value);
        }
        self.source.fill(self.first + record.number, value);
        if let Some(timed) =
            record.timed.filter(|_| self.time == TimePlace::Value && value.len() >= TIMED_HEADER_BYTES)
        {
            payload::write_timed(&timed, value);
        }
    }
}

/// Appends a length and as many zeros, and returns those.
fn put_field(bytes: usize, out: &mut Vec<u8>) -> &mut [u8] {
    put_varint(bytes as i64, out);
    let start = out.len();
    out.resize(start + bytes, 0);
    &mut out[start..]
}

fn varint_bytes(value: u64) -> usize {
    (value << 1 | 1).ilog2() as usize / 7 + 1
}

/// The size of the key, the value and the header count, with their length prefixes.
pub fn fields_bytes(key_bytes: usize, value_bytes: usize) -> usize {
    varint_bytes(key_bytes as u64) + key_bytes + varint_bytes(value_bytes as u64) + value_bytes + 1
}

fn body_bytes(index: usize, delta_ms: u64, fields_bytes: usize) -> usize {
    1 + varint_bytes(delta_ms) + varint_bytes(index as u64) + fields_bytes
}

/// The encoded size of record `index` of a batch.
pub fn record_bytes(index: usize, delta_ms: u64, fields_bytes: usize) -> usize {
    let body = body_bytes(index, delta_ms, fields_bytes);
    varint_bytes(body as u64) + body
}
