//! Builds record batches (magic 2): once per worker, then patched for each send.
//!
//! Only the front of a batch changes between sends (base sequence, timestamps, and the timed header in its
//! first record). The CRC-32C of the rest is precomputed, and CRCs of adjacent parts combine linearly
//! (`crc(A|B) = shift(crc(A), len(B)) ^ crc(B)`), so a valid CRC costs only a few hundred bytes of
//! checksumming. With `--verify` every record is rewritten, and with `--keys` every key; then the whole batch
//! is checksummed. Source: KIP-98.

pub mod record;
pub mod varied;

use std::io;

use crate::compress::Codec;
use crate::payload::{self, Timed, Verifiable};
use record::Values;
use varied::VariedBuilder;

/// Bytes of a batch before its records.
pub const BATCH_HEAD: usize = 61;
/// First byte that the CRC covers (attributes).
pub const CRC_FROM: usize = 21;
/// A key is `key-` and a number of sixteen digits.
const KEY_BYTES: usize = 20;
/// Space reserved in front of the batch for the Produce request's fixed fields and a topic name of up to 249 bytes.
pub const REQUEST_ROOM: usize = 512;

/// The properties that all batches of a producer share.
#[derive(Debug, Clone)]
pub struct Shape {
    pub record_bytes: usize,
    /// Upper bound of the uncompressed batch; at least one record always fits.
    pub batch_bytes: usize,
    pub codec: Codec,
    /// Number of distinct keys, 0 for records without a key. A producer uses the keys round-robin.
    pub keys: u64,
    /// The key that a producer starts with, modulo `keys`.
    pub first_key: u64,
    pub verifiable: bool,
    /// See [`payload::fill_value`].
    pub compressible_percent: Option<u8>,
    /// Whether each send carries new timestamps. Without consumers, a compressed batch need not be compressed again.
    pub timed: bool,
}

/// The fields that differ between the batches of one producer.
#[derive(Debug, Clone, Copy)]
pub struct Stamp {
    /// Records in this batch, 1 to [`Builder::records_max`].
    pub count: u32,
    pub is_transactional: bool,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub timed: Timed,
    /// Identity of the first record; each later record has the next `sequence`.
    pub verifiable: Verifiable,
}

/// Builds the batches of a round-robin producer, in the fastest way that its values allow.
#[derive(Debug)]
pub enum Batches {
    Uniform(Builder),
    Varied(VariedBuilder),
}

impl Batches {
    pub fn new(shape: Shape, values: &Values) -> Self {
        match values.is_uniform() {
            true => Self::Uniform(Builder::new(shape)),
            false => Self::Varied(VariedBuilder::new(shape, values.clone())),
        }
    }

    /// The number of records that fit in a batch that begins with the producer's record `first`.
    pub fn records_max(&self, first: u64) -> u32 {
        match self {
            Self::Uniform(builder) => builder.records_max(),
            Self::Varied(builder) => builder.records_max(first),
        }
    }

    pub fn buffer(&self) -> Vec<u8> {
        match self {
            Self::Uniform(builder) => builder.buffer(),
            Self::Varied(_) => Vec::new(),
        }
    }

    /// See [`Builder::write`].
    pub fn write(&mut self, stamp: &Stamp, buffer: &mut Vec<u8>) -> io::Result<usize> {
        match self {
            Self::Uniform(builder) => builder.write(stamp, buffer),
            Self::Varied(builder) => builder.write(stamp, buffer),
        }
    }
}

/// A batch under construction, with room in front for the request header.
#[derive(Debug)]
pub struct Builder {
    shape: Shape,
    /// Uncompressed records, laid end to end.
    records: Vec<u8>,
    /// End of each record in `records`.
    ends: Vec<usize>,
    /// Start of each record's value in `records`.
    values: Vec<usize>,
    /// Start of each record's key, if it has one.
    keys: Vec<usize>,
    /// Number of the next record's key.
    next_key: u64,
    /// Bytes of `records` that a stamp may change in *timed* form.
    front: usize,
    /// `crc_rest[n]`: CRC of `records[front..]` up to the end of record `n`.
    crc_rest: Vec<u32>,
    full_shift: CrcShift,
    packed: Vec<u8>,
    packed_count: u32,
}

pub(crate) fn put_varint(value: i64, out: &mut Vec<u8>) {
    let mut raw = ((value << 1) ^ (value >> 63)) as u64;
    while raw >= 0x80 {
        out.push(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.push(raw as u8);
}

/// Returns a record without its length prefix, and the positions of its key and its value.
fn record_body(delta: usize, has_key: bool, value_bytes: usize) -> (Vec<u8>, usize, usize) {
    let mut body = vec![0];
    put_varint(0, &mut body);
    put_varint(delta as i64, &mut body);
    put_varint(if has_key { KEY_BYTES as i64 } else { -1 }, &mut body);
    let key_at = body.len();
    body.resize(key_at + if has_key { KEY_BYTES } else { 0 }, 0);
    put_varint(value_bytes as i64, &mut body);
    let value_at = body.len();
    body.resize(value_at + value_bytes, 0);
    put_varint(0, &mut body);
    (body, key_at, value_at)
}

/// Writes `key-` and the number, in decimal with leading zeros.
fn write_key(mut number: u64, key: &mut [u8]) {
    let (name, digits) = key.split_at_mut(4);
    name.copy_from_slice(b"key-");
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

impl Builder {
    pub fn new(shape: Shape) -> Self {
        let (mut records, mut ends, mut values) = (Vec::new(), Vec::new(), Vec::new());
        let mut keys = Vec::new();
        loop {
            let delta = ends.len();
            let (mut body, key_at, value_at) = record_body(delta, shape.keys > 0, shape.record_bytes);
            let value = &mut body[value_at..value_at + shape.record_bytes];
            payload::fill_value(delta as u64, shape.compressible_percent, value);
            let mut length = Vec::with_capacity(5);
            put_varint(body.len() as i64, &mut length);
            let end = records.len() + length.len() + body.len();
            if delta > 0 && BATCH_HEAD + end > shape.batch_bytes {
                break;
            }
            values.push(records.len() + length.len() + value_at);
            keys.extend((shape.keys > 0).then_some(records.len() + length.len() + key_at));
            records.extend_from_slice(&length);
            records.extend_from_slice(&body);
            ends.push(end);
        }
        let front = if shape.record_bytes >= payload::TIMED_HEADER_BYTES {
            values[0] + payload::TIMED_HEADER_BYTES
        } else {
            0
        };
        let mut crc_rest = Vec::with_capacity(ends.len());
        let (mut crc, mut from) = (0, front);
        for &end in &ends {
            crc = crc32c::crc32c_append(crc, &records[from..end]);
            crc_rest.push(crc);
            from = end;
        }
        let full_shift = CrcShift::new(records.len() - front);
        Self {
            next_key: shape.first_key,
            shape,
            records,
            ends,
            values,
            keys,
            front,
            crc_rest,
            full_shift,
            packed: Vec::new(),
            packed_count: 0,
        }
    }

    /// The number of records that fit in one batch.
    pub fn records_max(&self) -> u32 {
        self.ends.len() as u32
    }

    /// A buffer for [`Builder::write`] that holds only the space reserved for the request header.
    pub fn buffer(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(REQUEST_ROOM + BATCH_HEAD + self.records.len() + 1024);
        out.resize(REQUEST_ROOM + BATCH_HEAD, 0);
        if self.rewrites_in_place() {
            out.extend_from_slice(&self.records);
        }
        out
    }

    fn rewrites_in_place(&self) -> bool {
        self.shape.codec == Codec::None && !self.rewrites_every_record()
    }

    /// Whether every record of a batch differs from that of the batch before.
    fn rewrites_every_record(&self) -> bool {
        self.shape.verifiable || self.shape.keys > 0
    }

    /// Writes the batch at [`REQUEST_ROOM`] of a buffer from [`Builder::buffer`]; returns
    /// the batch's length in bytes.
    pub fn write(&mut self, stamp: &Stamp, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let end = self.ends[stamp.count as usize - 1];
        if self.rewrites_in_place() {
            return Ok(self.patch(stamp, end, buffer));
        }
        let reuse = !self.shape.timed && !self.rewrites_every_record() && self.packed_count == stamp.count;
        if !reuse {
            self.refresh(stamp);
            self.packed.clear();
            self.shape.codec.compress(&self.records[..end], &mut self.packed)?;
            self.packed_count = stamp.count;
        }
        buffer.truncate(REQUEST_ROOM + BATCH_HEAD);
        buffer.extend_from_slice(&self.packed);
        let length = BATCH_HEAD + self.packed.len();
        let batch = &mut buffer[REQUEST_ROOM..];
        write_head(&mut batch[..BATCH_HEAD], stamp, self.shape.codec, length);
        let crc = crc32c::crc32c(&batch[CRC_FROM..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        Ok(length)
    }

    /// The fast path: patches the front of the batch, and combines its CRC with the precomputed CRC of the rest.
    fn patch(&self, stamp: &Stamp, end: usize, buffer: &mut [u8]) -> usize {
        let length = BATCH_HEAD + end;
        let batch = &mut buffer[REQUEST_ROOM..];
        write_head(&mut batch[..BATCH_HEAD], stamp, Codec::None, length);
        if self.front > 0 {
            let value = BATCH_HEAD + self.values[0];
            payload::write_timed(&stamp.timed, &mut batch[value..value + payload::TIMED_HEADER_BYTES]);
        }
        let front_crc = crc32c::crc32c(&batch[CRC_FROM..BATCH_HEAD + self.front]);
        let rest_crc = self.crc_rest[stamp.count as usize - 1];
        let crc = if stamp.count == self.records_max() {
            self.full_shift.apply(front_crc) ^ rest_crc
        } else {
            crc32c::crc32c_combine(front_crc, rest_crc, end - self.front)
        };
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        length
    }

    fn refresh(&mut self, stamp: &Stamp) {
        let size = self.shape.record_bytes;
        for &at in self.keys.iter().take(stamp.count as usize) {
            write_key(self.next_key % self.shape.keys, &mut self.records[at..at + KEY_BYTES]);
            self.next_key += 1;
        }
        if !self.shape.verifiable {
            if self.front > 0 {
                let at = self.values[0];
                payload::write_timed(&stamp.timed, &mut self.records[at..at + size]);
            }
            return;
        }
        for (i, &at) in self.values[..stamp.count as usize].iter().enumerate() {
            let mut verifiable = stamp.verifiable;
            verifiable.sequence += i as u64;
            verifiable.unix_us += (u64::from(stamp.timed.step_ns) * i as u64 / 1000) as i64;
            payload::write_verifiable(&verifiable, &mut self.records[at..at + size]);
        }
    }
}

/// Appends a batch of encoded records, the last of which is `last_delta_ms` newer than the first.
pub fn append(
    stamp: &Stamp,
    codec: Codec,
    last_delta_ms: i64,
    records: &[u8],
    out: &mut Vec<u8>,
) -> io::Result<()> {
    let start = out.len();
    out.reserve(BATCH_HEAD + if codec == Codec::None { records.len() } else { 0 });
    out.resize(start + BATCH_HEAD, 0);
    codec.compress(records, out)?;
    let batch = &mut out[start..];
    let length = batch.len();
    write_head(&mut batch[..BATCH_HEAD], stamp, codec, length);
    batch[35..43].copy_from_slice(&(stamp.timed.first_unix_us / 1000 + last_delta_ms).to_be_bytes());
    let crc = crc32c::crc32c(&batch[CRC_FROM..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    Ok(())
}

/// Attribute bit of a batch in a transaction.
pub const TRANSACTIONAL: i16 = 0x10;

/// Writes every field of the batch header except the CRC.
fn write_head(head: &mut [u8], stamp: &Stamp, codec: Codec, length: usize) {
    let base_ms = stamp.timed.first_unix_us / 1000;
    let last = stamp.count as i32 - 1;
    head[0..8].fill(0);
    head[8..12].copy_from_slice(&(length as i32 - 12).to_be_bytes());
    head[12..16].copy_from_slice(&(-1i32).to_be_bytes());
    head[16] = 2;
    let attributes = codec.bits() | if stamp.is_transactional { TRANSACTIONAL } else { 0 };
    head[21..23].copy_from_slice(&attributes.to_be_bytes());
    head[23..27].copy_from_slice(&last.to_be_bytes());
    head[27..35].copy_from_slice(&base_ms.to_be_bytes());
    head[35..43].copy_from_slice(&base_ms.to_be_bytes());
    head[43..51].copy_from_slice(&stamp.producer_id.to_be_bytes());
    head[51..53].copy_from_slice(&stamp.producer_epoch.to_be_bytes());
    head[53..57].copy_from_slice(&stamp.base_sequence.to_be_bytes());
    head[57..61].copy_from_slice(&(last + 1).to_be_bytes());
}

/// The linear map that appending a fixed number of bytes applies to a CRC-32C, as four byte-indexed tables.
#[derive(Debug)]
struct CrcShift {
    tables: Box<[[u32; 256]; 4]>,
}

impl CrcShift {
    fn new(len: usize) -> Self {
        let columns: Vec<u32> = (0..32).map(|bit| crc32c::crc32c_combine(1 << bit, 0, len)).collect();
        let mut tables = Box::new([[0u32; 256]; 4]);
        for (byte, table) in tables.iter_mut().enumerate() {
            for (value, entry) in table.iter_mut().enumerate() {
                *entry = (0..8).filter(|b| value >> b & 1 == 1).fold(0, |acc, b| acc ^ columns[byte * 8 + b]);
            }
        }
        Self { tables }
    }

    fn apply(&self, crc: u32) -> u32 {
        let b = crc.to_le_bytes();
        (0..4).fold(0, |acc, i| acc ^ self.tables[i][b[i] as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_reader::{Checks, batches};

    pub fn shape(codec: Codec, verifiable: bool) -> Shape {
        Shape {
            record_bytes: 100,
            batch_bytes: 4096,
            codec,
            keys: 3,
            first_key: 1,
            verifiable,
            compressible_percent: None,
            timed: true,
        }
    }

    pub fn stamp(count: u32, at: i64) -> Stamp {
        Stamp {
            count,
            is_transactional: false,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            timed: Timed { run: 9, first_unix_us: at, step_ns: 500, is_per_record: false },
            verifiable: Verifiable { run: 9, producer: 1, partition: 0, sequence: 40, unix_us: at },
        }
    }

    #[test]
    fn a_patched_batch_has_a_valid_crc_for_every_record_count() {
        let mut builder = Builder::new(Shape { keys: 0, ..shape(Codec::None, false) });
        let mut buffer = builder.buffer();
        assert!(builder.rewrites_in_place());
        for count in 1..=builder.records_max() {
            let length = builder.write(&stamp(count, 1_000_000 + i64::from(count)), &mut buffer).unwrap();
            let batch = &buffer[REQUEST_ROOM..REQUEST_ROOM + length];
            let stored = u32::from_be_bytes(batch[17..21].try_into().unwrap());
            assert_eq!(stored, crc32c::crc32c(&batch[CRC_FROM..]), "{count} records");
        }
    }

    #[test]
    fn the_key_sequence_continues_across_batches() {
        let keyed = |codec| Shape { keys: 7, first_key: 5, timed: false, ..shape(codec, false) };
        let mut builder = Builder::new(keyed(Codec::None));
        let mut buffer = builder.buffer();
        let mut keys = Vec::new();
        for at in 0..2 {
            let length = builder.write(&stamp(4, at), &mut buffer).unwrap();
            let batch = &buffer[REQUEST_ROOM..REQUEST_ROOM + length];
            assert!(batches(batch, Checks::Crc).next().unwrap().unwrap().is_intact);
            let found = batch.windows(KEY_BYTES).filter(|bytes| bytes.starts_with(b"key-"));
            keys.extend(found.map(|key| String::from_utf8(key.to_vec()).unwrap()));
        }
        assert_eq!(keys, [5, 6, 0, 1, 2, 3, 4, 5].map(|number| format!("key-{number:016}")));
        let mut builder = Builder::new(keyed(Codec::Lz4));
        let mut packed = || {
            builder.write(&stamp(4, 0), &mut buffer).unwrap();
            buffer[REQUEST_ROOM + BATCH_HEAD..].to_vec()
        };
        assert_ne!(packed(), packed(), "a packed batch is not sent twice");
    }

    #[test]
    fn every_kind_of_batch_round_trips() {
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            for verifiable in [false, true] {
                let mut builder = Builder::new(shape(codec, verifiable));
                let mut buffer = builder.buffer();
                let length = builder.write(&stamp(5, 77_000_123), &mut buffer).unwrap();
                let bytes = &buffer[REQUEST_ROOM..REQUEST_ROOM + length];
                let batch = batches(bytes, Checks::Crc).next().unwrap().unwrap();
                assert!(batch.is_intact);
                let records = batch.unpack().unwrap();
                let values: Vec<&[u8]> = records.iter().map(|r| r.unwrap().value).collect();
                assert_eq!(values.len(), 5);
                if verifiable {
                    let sequences: Vec<u64> =
                        values.iter().map(|v| payload::read_verifiable(v).unwrap().sequence).collect();
                    assert_eq!(sequences, [40, 41, 42, 43, 44]);
                } else {
                    assert_eq!(payload::read_timed(values[0]).unwrap().first_unix_us, 77_000_123);
                }
            }
        }
    }
}
