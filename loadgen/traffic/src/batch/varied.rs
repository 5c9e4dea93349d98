//! Builds the batches of a round-robin producer whose values differ in size, or come from a file. Unlike the
//! [`Builder`](super::Builder), it encodes and checksums every record of every batch.

use std::cell::Cell;
use std::io;

use super::record::{Record, Values, fields_bytes, record_bytes};
use super::{BATCH_HEAD, KEY_BYTES, REQUEST_ROOM, Shape, Stamp, append, write_key};
use crate::payload::Verifiable;

#[derive(Debug)]
pub struct VariedBuilder {
    shape: Shape,
    values: Values,
    /// The latest argument and result of [`VariedBuilder::records_max`], which is called several times for a batch.
    fitted: Cell<Option<(u64, u32)>>,
    records: Vec<u8>,
}

impl VariedBuilder {
    pub fn new(shape: Shape, values: Values) -> Self {
        Self { shape, values, fitted: Cell::new(None), records: Vec::new() }
    }

    /// The number of records that fit in a batch that begins with record `first`; at least one.
    pub fn records_max(&self, first: u64) -> u32 {
        if let Some((_, count)) = self.fitted.get().filter(|(known, _)| *known == first) {
            return count;
        }
        let key_bytes = if self.shape.keys > 0 { KEY_BYTES } else { 0 };
        let mut room = self.shape.batch_bytes.saturating_sub(BATCH_HEAD);
        let fits = |index: &usize| {
            let time_bytes = if *index == 0 { self.values.time_bytes() } else { 0 };
            let fields = fields_bytes(key_bytes, self.values.bytes(first + *index as u64)) + time_bytes;
            room.checked_sub(record_bytes(*index, 0, fields)).map(|left| room = left).is_some()
        };
        let count = (0..).take_while(fits).count().max(1) as u32;
        self.fitted.set(Some((first, count)));
        count
    }

    /// As [`Builder::write`](super::Builder::write). The sequence of the stamp is the number of the first record.
    pub fn write(&mut self, stamp: &Stamp, buffer: &mut Vec<u8>) -> io::Result<usize> {
        self.records.clear();
        let mut key = [0; KEY_BYTES];
        for index in 0..stamp.count as usize {
            let number = stamp.verifiable.sequence + index as u64;
            if self.shape.keys > 0 {
                write_key(self.shape.first_key.wrapping_add(number) % self.shape.keys, &mut key);
            }
            let unix_us =
                stamp.verifiable.unix_us + (u64::from(stamp.timed.step_ns) * index as u64 / 1000) as i64;
            let record = Record {
                number,
                index,
                delta_ms: 0,
                key: (self.shape.keys > 0).then_some(&key),
                identity: Verifiable { sequence: number, unix_us, ..stamp.verifiable },
                timed: (index == 0).then_some(stamp.timed),
            };
            self.values.put(&record, &mut self.records);
        }
        buffer.resize(REQUEST_ROOM, 0);
        append(stamp, self.shape.codec, 0, &self.records, buffer)?;
        Ok(buffer.len() - REQUEST_ROOM)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::batch::tests::{shape, stamp};
    use crate::compress::Codec;
    use crate::log_reader::{Checks, batches};
    use crate::payload::{PayloadFile, Source};

    #[test]
    fn a_batch_is_as_full_as_its_limit_allows() {
        let source =
            Source::Generated { sizes: "1..300:9+5000:1".parse().unwrap(), compressible_percent: None };
        let mut builder = VariedBuilder::new(shape(Codec::None, false), Values::of(source, 0, false, true));
        for first in 0..200 {
            let count = builder.records_max(first);
            let mut length = |count| {
                let mut stamp = stamp(count, 1);
                stamp.verifiable.sequence = first;
                builder.write(&stamp, &mut Vec::new()).unwrap()
            };
            assert!((count == 1 || length(count) <= 4096) && length(count + 1) > 4096, "{first}");
        }
    }

    #[test]
    fn values_of_a_file_are_sent_unchanged_and_in_order_with_the_time_in_a_header() {
        let source = Source::File(Arc::new(PayloadFile::split(b"zero\none\ntwo".to_vec(), None).unwrap()));
        let (mut buffer, stamp) = (Vec::new(), stamp(4, 77));
        VariedBuilder::new(shape(Codec::Lz4, false), Values::of(source, 0, false, true))
            .write(&stamp, &mut buffer)
            .unwrap();
        let batch = batches(&buffer[REQUEST_ROOM..], Checks::Crc).next().unwrap().unwrap();
        let records = batch.unpack().unwrap();
        let found =
            Vec::from_iter(records.iter().map(Result::unwrap).map(|record| (record.value, record.timed())));
        assert!(batch.is_intact);
        assert_eq!(
            found,
            [(&b"one"[..], Some(stamp.timed)), (b"two", None), (b"zero", None), (b"one", None)]
        );
    }
}
