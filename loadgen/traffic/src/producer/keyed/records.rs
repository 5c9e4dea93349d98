//! The records of one keyed producer. A record's key, partition and bytes are functions of its number.

use std::io;
use std::ops::Range;

use super::accumulator::Batch;
use crate::batch::record::{self, Record, Values};
use crate::batch::{self, Stamp};
use crate::clock::Clock;
use crate::compress::Codec;
use crate::payload::{SplitMix, Timed, Verifiable};
use crate::plan::{HotKeys, ProducerId};

const KEY_BYTES: usize = 8;
/// The largest size of a record's length, attributes and deltas: Java's `DefaultRecord.MAX_RECORD_OVERHEAD`.
const RECORD_OVERHEAD_MAX: usize = 21;
const NS_PER_MS: u64 = 1_000_000;

pub struct Records {
    pub clock: Clock,
    pub run: u32,
    /// The number of the producer in the run.
    pub producer: u32,
    pub id: ProducerId,
    /// The indices of each topic's partitions among those of the run.
    pub topics: Vec<Range<usize>>,
    pub distinct_keys: Option<u64>,
    pub hot_keys: Option<HotKeys>,
    /// Otherwise the generated keys only draw a random partition.
    pub has_keys: bool,
    pub values: Values,
    pub codec: Codec,
}

impl Records {
    fn random(&self, number: u64) -> u64 {
        let seed = SplitMix(u64::from(self.run) << 32 | u64::from(self.producer)).next_u64();
        SplitMix(seed.wrapping_add(number)).next_u64()
    }

    fn key(&self, number: u64) -> [u8; KEY_BYTES] {
        let random = self.random(number);
        let key = match self.hot_keys {
            // No other record gets these keys.
            Some(hot) if (random >> 32) % 100 < hot.percent => {
                u64::MAX - (random & u64::from(u32::MAX)) % hot.keys
            }
            _ => self.distinct_keys.map_or(random, |keys| random % keys),
        };
        key.to_be_bytes()
    }

    /// Records go to the topics round-robin, and to the partition that Java's partitioner picks for their key.
    pub fn partition(&self, number: u64) -> usize {
        let topic = &self.topics[(number % self.topics.len() as u64) as usize];
        let hash = self.values.key(number).map_or_else(|| murmur2(&self.key(number)), murmur2);
        topic.start + (hash & 0x7fff_ffff) as usize % topic.len()
    }

    /// The size of a record's value, of its header if it has one, and of what its key has beyond a generated one.
    pub fn payload_bytes(&self, number: u64) -> usize {
        let key_bytes =
            self.values.key(number).map_or(if self.has_keys { KEY_BYTES } else { 0 }, <[u8]>::len);
        (self.values.bytes(number) + self.values.time_bytes() + key_bytes).saturating_sub(KEY_BYTES)
    }

    /// Encodes a batch. `time_ns` returns the intended send time of a record.
    pub fn encode(&self, batch: &Batch, time_ns: impl Fn(u64) -> u64) -> io::Result<Vec<u8>> {
        let first_ns = time_ns(batch.numbers[0]);
        let first = Verifiable {
            run: self.run,
            producer: self.producer,
            partition: batch.partition as u32,
            sequence: batch.first_sequence,
            unix_us: self.clock.unix_us(first_ns),
        };
        let mut out = Vec::with_capacity(batch.uncompressed_bytes() + batch.numbers.len());
        let (stamp, mut delta_ns) = (self.stamp(batch, first), 0);
        for (index, &number) in batch.numbers.iter().enumerate() {
            delta_ns = time_ns(number) - first_ns;
            let unix_us = self.clock.unix_us(first_ns + delta_ns);
            let generated = self.key(number);
            let record = Record {
                number,
                index,
                delta_ms: delta_ns / NS_PER_MS,
                key: self.has_keys.then(|| self.values.key(number).unwrap_or(&generated)),
                identity: Verifiable { sequence: first.sequence + index as u64, unix_us, ..first },
                timed: Some(Timed { first_unix_us: unix_us, ..stamp.timed }),
            };
            self.values.put(&record, &mut out);
        }
        let mut encoded = Vec::new();
        batch::append(&stamp, self.codec, (delta_ns / NS_PER_MS) as i64, &out, &mut encoded)?;
        Ok(encoded)
    }

    fn stamp(&self, batch: &Batch, first: Verifiable) -> Stamp {
        Stamp {
            count: batch.numbers.len() as u32,
            is_transactional: false,
            producer_id: self.id.id,
            producer_epoch: self.id.epoch,
            // Sequence numbers wrap from i32::MAX to 0 (KIP-98).
            base_sequence: if self.id.id < 0 { -1 } else { (first.sequence & i32::MAX as u64) as i32 },
            timed: Timed { run: self.run, first_unix_us: first.unix_us, step_ns: 0, is_per_record: true },
            verifiable: first,
        }
    }
}

/// The encoded size of record `index` of a batch, which is scheduled `delta_ns` after the first.
pub fn record_bytes(index: usize, delta_ns: u64, value_bytes: usize) -> usize {
    record::record_bytes(index, delta_ns / NS_PER_MS, record::fields_bytes(KEY_BYTES, value_bytes))
}

/// The upper bound of a record's size that the Java producer checks against its limits.
pub fn record_bytes_max(value_bytes: usize) -> usize {
    RECORD_OVERHEAD_MAX + record::fields_bytes(KEY_BYTES, value_bytes)
}

/// Kafka's `Utils.murmur2` of a key.
#[inline]
fn murmur2(key: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let (mut hash, (words, rest)) = (0x9747_b28c ^ key.len() as u32, key.as_chunks());
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (word ^ (word >> 24)).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        hash = (hash ^ rest.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte)))
            .wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::batch::BATCH_HEAD;
    use crate::log_reader::{Checks, batches};
    use crate::payload::{self, Source};

    fn records() -> Records {
        Records {
            clock: Clock::start(),
            run: 9,
            producer: 1,
            id: ProducerId { id: 7, epoch: 0 },
            topics: vec![0..16, 16..19],
            distinct_keys: None,
            hot_keys: None,
            has_keys: true,
            values: Values::of(Source::fixed(55), 0, false, true),
            codec: Codec::None,
        }
    }

    /// The expected values are those of `Utils.murmur2` in Kafka 4.4.0.
    #[test]
    fn keys_hash_as_in_the_java_client() {
        let hashes = [0, 1, 0x0123_4567_89ab_cdef, u64::MAX].map(|key| murmur2(&key.to_be_bytes()) as i32);
        assert_eq!(hashes, [-522759933, 2100486060, -759915943, 185950397,]);
        let texts =
            ["21", "abc", "foobar", "a-little-bit-long-string"].map(|key| murmur2(key.as_bytes()) as i32);
        assert_eq!(texts, [-973932308, 479470107, -790332482, -985981536]);
    }

    #[test]
    fn random_keys_reach_every_partition_and_one_key_reaches_one_of_each_topic() {
        let reached = |distinct_keys| {
            let records = Records { distinct_keys, ..records() };
            Vec::from_iter((0..1000).map(|number| records.partition(number)).collect::<BTreeSet<_>>())
        };
        assert_eq!(reached(None), Vec::from_iter(0..19));
        let hash = (murmur2(&[0; 8]) & 0x7fff_ffff) as usize;
        assert_eq!(reached(Some(1)), [hash % 16, 16 + hash % 3]);
    }

    #[test]
    fn hot_keys_get_their_share_and_keys_of_a_file_select_their_partitions() {
        let hot = Records { hot_keys: Some("2:30%".parse().unwrap()), ..records() };
        let count = |key: u64| (0..10_000).filter(|number| hot.key(*number) == key.to_be_bytes()).count();
        assert!([count(u64::MAX), count(u64::MAX - 1)].iter().all(|count| (1400..1600).contains(count)));

        let file =
            payload::PayloadFile::split(b"foobar\ta\tb\n".to_vec(), None).unwrap().with_keys(b"\t").unwrap();
        let records = Records { values: Values::of(Source::File(file.into()), 0, false, false), ..records() };
        assert_eq!(records.partition(0), (-790332482_i32 & 0x7fff_ffff) as usize % 16);
        let mut batch = Batch::default();
        batch.numbers = vec![0];
        let bytes = records.encode(&batch, |_| 0).unwrap();
        let view = batches(&bytes, Checks::Crc).next().unwrap().unwrap();
        let unpacked = view.unpack().unwrap();
        let record = unpacked.iter().next().unwrap().unwrap();
        assert_eq!((record.key, record.value), (&b"foobar"[..], &b"a\tb"[..]));
    }

    #[test]
    fn a_batch_has_the_predicted_size_and_each_record_has_its_key_and_time() {
        let (records, mut batch) = (records(), Batch::default());
        (batch.numbers, batch.first_sequence) = ((0..100).map(|n| n * 3).collect(), (1 << 31) + 5);
        let bytes = records.encode(&batch, |number| number * NS_PER_MS).unwrap();
        let predicted: usize = (0..100).map(|n| record_bytes(n, n as u64 * 3 * NS_PER_MS, 55)).sum();
        assert_eq!(bytes.len(), BATCH_HEAD + predicted);
        assert_eq!(payload::be_u64(&bytes[35..43]) - payload::be_u64(&bytes[27..35]), 297, "max timestamp");
        assert_eq!(payload::be_u32(&bytes[53..57]), 5, "base sequence");
        let view = batches(&bytes, Checks::Crc).next().unwrap().unwrap();
        assert!(view.is_intact && view.count == 100);
        for (record, number) in view.unpack().unwrap().iter().map(Result::unwrap).zip(batch.numbers) {
            assert_eq!(record.key, records.key(number));
            let unix_us = payload::read_timed(record.value).unwrap().first_unix_us;
            assert_eq!(unix_us, records.clock.unix_us(number * NS_PER_MS));
        }
    }
}
