//! Writes a dead letter (KIP-1191) for each record in the archiving state, and then archives the record.
//!
//! A failed write is retried until the stored state is deleted or reset, even if only an operator can fix the
//! cause. Meanwhile the records stay in the archiving state and count against the record lock limit. A dead
//! letter is written twice if the leader changes before its record is archived.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::log::{ReadRequest, decompress, decompression_permit, first_batch};
use thalweg_engine_core::record::sliced::SlicedBuffer;
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::batch::{
    BATCH_LENGTH_AT, BatchBuilder, BatchView, HEADER_BYTES, Header, LOG_OVERHEAD_BYTES, Records,
};
use thalweg_runtime::first_of;

use super::SharePartitions;
use super::dead_letter_topic::DeadLetterError;
use super::partition::SharePartition;
use crate::bounds::{
    DEAD_LETTER_BACKOFF_MAX, DEAD_LETTER_BACKOFF_MIN, DEAD_LETTER_BATCH_BYTES, DEAD_LETTERS_MAX,
};
use crate::window::{DeadLetters, Span};

/// Upper bounds for the encoded size of a record's lengths, attributes and deltas, and of a header's lengths.
const RECORD_OVERHEAD_BYTES: usize = 32;
const HEADER_OVERHEAD_BYTES: usize = 5;

/// The key and value of a record.
type Content = (Option<Vec<u8>>, Option<Vec<u8>>);

impl SharePartitions {
    /// Starts the task that writes the dead letters of `partition`, if any are pending and the task is not running.
    pub(super) fn write_dead_letters(self: &Rc<Self>, partition: &Rc<SharePartition>) {
        if partition.writes_dead_letters.get() || self.pending_dead_letters(partition).is_empty() {
            return;
        }
        partition.writes_dead_letters.set(true);
        let (service, partition, writer) = (Rc::clone(self), Rc::clone(partition), partition.writers.enter());
        let task = async move {
            first_of(partition.superseded.wait(), service.drain_dead_letters(&partition)).await;
            partition.writes_dead_letters.set(false);
            drop(writer);
        };
        self.io.spawn("dead letters", task).detach();
    }

    fn pending_dead_letters(&self, partition: &SharePartition) -> Vec<DeadLetters> {
        let may_write = !partition.superseded.is_set() && !self.is_stopping.get();
        let letters = partition.if_loaded(|window| window.dead_letters(DEAD_LETTERS_MAX));
        letters.filter(|_| may_write).unwrap_or_default()
    }

    async fn drain_dead_letters(self: &Rc<Self>, partition: &Rc<SharePartition>) {
        let mut backoff = DEAD_LETTER_BACKOFF_MIN;
        while let letters @ [_, ..] = self.pending_dead_letters(partition).as_slice() {
            match self.send_dead_letters(partition, letters).await {
                Ok(last) => {
                    backoff = DEAD_LETTER_BACKOFF_MIN;
                    let update = partition.if_loaded(|window| window.archive(up_to(letters, last))).flatten();
                    drop(update.map(|update| self.store(partition, update)));
                    self.wake_next(partition);
                }
                Err(error) => {
                    self.counters.borrow_mut().dead_letter_failures += 1;
                    let problem =
                        format_args!("Failed to write dead letters: {error}. Retrying in {backoff:?}.");
                    self.warn("dead_letter_failed", partition, problem);
                    self.io.sleep(backoff).await;
                    backoff = (backoff * 2).min(DEAD_LETTER_BACKOFF_MAX);
                    self.fence_if_replaced(partition).await;
                }
            }
        }
    }

    /// Writes as many of `letters` as fit in one batch. Returns the last offset that may now be archived.
    async fn send_dead_letters(
        self: &Rc<Self>,
        partition: &SharePartition,
        letters: &[DeadLetters],
    ) -> Result<i64, DeadLetterError> {
        let settings = self.settings(&partition.group);
        // The group's dead-letter topic has been unset, so all records can be archived.
        let Some(topic) = settings.dead_letter_topic else { return Ok(i64::MAX) };
        let destination = self.destination(&topic, partition.key.partition).await?;
        let (contents, read_until) = match settings.dead_letter_copies_record {
            true => self.read_contents(partition, letters, destination.batch_bytes_max).await?,
            false => (BTreeMap::new(), i64::MAX),
        };
        let source = Source {
            group: &partition.group,
            topic: &partition.log.name().topic,
            index: partition.key.partition,
        };
        let mut batch = DeadLetterBatch::new(source, destination.batch_bytes_max, self.io.wall_clock_ms());
        let offsets =
            letters.iter().flat_map(|one| (one.span.first..=one.span.last).map(move |offset| (offset, one)));
        let added = offsets.take_while(|(offset, one)| {
            *offset <= read_until && batch.push(*offset, one, contents.get(offset))
        });
        let last = added.last().map_or(-1, |(offset, _)| offset);
        let count = batch.records.count().unsigned_abs();
        self.produce(destination, Bytes::from(batch.records.build())).await?;
        self.counters.borrow_mut().dead_letters += u64::from(count);
        Ok(last)
    }

    /// Reads the source records for a prefix of `letters`. Returns them, and the last offset covered, which
    /// is at least the first letter's. A covered record that is not returned is missing from the log, cannot be
    /// decoded, or exceeds `record_bytes_max`.
    async fn read_contents(
        &self,
        partition: &SharePartition,
        letters: &[DeadLetters],
        record_bytes_max: usize,
    ) -> Result<(BTreeMap<i64, Content>, i64), DeadLetterError> {
        let offset = letters[0].span.first;
        let request =
            ReadRequest { offset, max_bytes: DEAD_LETTER_BATCH_BYTES, at_least_one: true, once: false };
        let (pieces, next_offset) = match partition.log.read(request).await {
            Err(_) if partition.log.is_remote(Offset::new(offset)) => {
                self.read_remote(&partition.log, &request).await?
            }
            Err(ReadError::OutOfRange { .. }) => {
                return Ok((BTreeMap::new(), offset.max(partition.log.log_start().get() - 1)));
            }
            read => read.map(|slice| (slice.bytes, slice.next_offset))?,
        };
        let (bytes, mut contents, mut kept_bytes) = (pieces.concat(), BTreeMap::new(), 0);
        if bytes.is_empty() {
            return Err(DeadLetterError::NotReadable(offset));
        }
        for stored in stored_batches(&bytes) {
            let _permit = decompression_permit(&self.io, stored).await;
            let converted = first_batch(&self.io, stored).await.inspect_err(|error| {
                let problem =
                    format_args!("Dead letters get no copy of a batch at or after offset {offset}: {error}");
                self.warn("dead_letter_without_copy", partition, problem);
            });
            let Some(batch) = converted.as_ref().ok().and_then(|(batch, _)| BatchView::parse(batch).ok())
            else {
                continue;
            };
            let (first, mut last) = (batch.base_offset(), batch.last_offset());
            if letters.iter().any(|one| one.span.first <= last && first <= one.span.last) {
                let copied =
                    self.copy_records(partition, batch, letters, record_bytes_max, &mut contents).await;
                kept_bytes += copied;
                if copied >= DEAD_LETTER_BATCH_BYTES {
                    last = contents.last_key_value().map_or(last, |(offset, _)| *offset);
                }
            }
            if kept_bytes >= DEAD_LETTER_BATCH_BYTES || letters.iter().all(|one| one.span.last <= last) {
                return Ok((contents, last));
            }
        }
        Ok((contents, next_offset - 1))
    }

    /// Adds the records of `batch` that are among `letters` to `contents`, and returns their size. The copies outlive the
    /// permit for decompression, so it stops once they fill a batch of dead letters.
    async fn copy_records(
        &self,
        partition: &SharePartition,
        batch: BatchView<'_>,
        letters: &[DeadLetters],
        record_bytes_max: usize,
        contents: &mut BTreeMap<i64, Content>,
    ) -> usize {
        let Some(codec) = batch.codec().filter(|_| !batch.is_control()) else { return 0 };
        let body = decompress(&self.io, codec, batch.body()).await.unwrap_or_else(|error| {
            let problem = format_args!(
                "Dead letters get no copy of the batch at offset {}: {error}",
                batch.base_offset()
            );
            self.warn("dead_letter_without_copy", partition, problem);
            Vec::new()
        });
        let mut bytes = 0;
        for record in Records::without_headers(&body, batch.count()).map_while(Result::ok) {
            let offset = batch.base_offset() + i64::from(record.offset_delta);
            let letter = letters.get(letters.partition_point(|one| one.span.last < offset));
            let record_bytes = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
            if letter.is_some_and(|one| one.span.first <= offset) && record_bytes <= record_bytes_max {
                bytes += record_bytes;
                contents.insert(offset, (self.copy(record.key).await, self.copy(record.value).await));
            }
            if bytes >= DEAD_LETTER_BATCH_BYTES {
                break;
            }
        }
        bytes
    }

    /// Copies a key or value in slices, because it may have decompressed to many megabytes.
    async fn copy(&self, bytes: Option<&[u8]>) -> Option<Vec<u8>> {
        let mut copy = SlicedBuffer::new(Some(&self.io));
        copy.extend(&[bytes?]).await;
        Some(copy.into_vec())
    }
}

/// The batches of a read, in any record format.
fn stored_batches(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = u32::from_be_bytes(*bytes.get(BATCH_LENGTH_AT..)?.first_chunk()?);
        bytes.split_off(..LOG_OVERHEAD_BYTES + length as usize)
    })
}

fn up_to(letters: &[DeadLetters], last: i64) -> impl Iterator<Item = Span> {
    let spans = letters.iter().map(move |one| Span { last: one.span.last.min(last), ..one.span });
    spans.take_while(|span| span.len() > 0)
}

/// The share partition that dead letters come from.
struct Source<'a> {
    group: &'a str,
    topic: &'a str,
    index: i32,
}

/// A batch of dead letters that is being built.
struct DeadLetterBatch<'a> {
    source: Source<'a>,
    records: BatchBuilder,
    bytes_max: usize,
    timestamp_ms: i64,
}

impl<'a> DeadLetterBatch<'a> {
    fn new(source: Source<'a>, bytes_max: usize, timestamp_ms: i64) -> DeadLetterBatch<'a> {
        DeadLetterBatch { source, records: BatchBuilder::new(), bytes_max, timestamp_ms }
    }

    /// Adds a dead letter with Kafka's headers, and returns whether it fits. The first one always fits. As in
    /// Kafka, a record that is too large for the topic is not copied.
    fn push(&mut self, offset: i64, letters: &DeadLetters, content: Option<&Content>) -> bool {
        let cause = match letters.is_rejected {
            true => "Offset rejected by client.",
            false => "Offset delivery count exceeded the threshold.",
        };
        let numbers =
            [i64::from(self.source.index), offset, i64::from(letters.deliveries)].map(|n| n.to_string());
        let headers = [
            ("__dlq.errors.topic", self.source.topic),
            ("__dlq.errors.partition", &numbers[0]),
            ("__dlq.errors.offset", &numbers[1]),
            ("__dlq.errors.group", self.source.group),
            ("__dlq.errors.delivery.count", &numbers[2]),
            ("__dlq.errors.message", cause),
        ];
        let header_bytes = headers.iter().map(|(key, value)| key.len() + value.len() + HEADER_OVERHEAD_BYTES);
        let bare_bytes = RECORD_OVERHEAD_BYTES + header_bytes.sum::<usize>();
        let size =
            |(key, value): &Content| key.as_ref().map_or(0, Vec::len) + value.as_ref().map_or(0, Vec::len);
        let content = content.filter(|content| HEADER_BYTES + bare_bytes + size(content) <= self.bytes_max);
        let total_bytes = self.records.total_bytes() + bare_bytes + content.map_or(0, size);
        let fits = self.records.count() == 0 || total_bytes <= self.bytes_max.min(DEAD_LETTER_BATCH_BYTES);
        if fits {
            let headers =
                headers.map(|(key, value)| Header { key: key.as_bytes(), value: Some(value.as_bytes()) });
            let (key, value) =
                content.map_or((None, None), |(key, value)| (key.as_deref(), value.as_deref()));
            self.records.push(self.timestamp_ms, key, value, &headers);
        }
        fits
    }
}
