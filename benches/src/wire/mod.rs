//! A minimal codec for the requests of `thalweg-loadgen run` and their responses, at the versions that it uses.
//!
//! A Produce costs a few passes over its fixed fields and one copy of the topic's name. Except for Fetch, other
//! requests occur only a few times per run.
//! It is separate from `protocol`, because a baseline must not pay for a general codec.

pub mod fetch;

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};

use thalweg_protocol::checksum::crc32c;

use fetch::Fetch;

/// The size limit of a frame, including its size field. A larger frame closes the connection.
pub const FRAME_BYTES_MAX: usize = 3 << 20;
const SIZE_BYTES: usize = 4;

/// `(key, lowest, highest version)`; within a range, the fields that are read and written are the same.
const APIS: [(i16, i16, i16); 6] = [(0, 5, 7), (1, 11, 11), (2, 4, 4), (3, 7, 7), (18, 0, 0), (22, 1, 1)];
const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
const INIT_PRODUCER_ID: i16 = 22;
/// The timestamp with which ListOffsets asks for the high watermark.
const LATEST: i64 = -1;

/// The size of a batch header, and the positions of the record count and the CRC in it.
const BATCH_HEAD: usize = 61;
const BATCH_CRC_AT: usize = 17;
const BATCH_COUNT_AT: usize = 57;

/// The error for a request that is not served, and closes its connection.
pub fn invalid(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// A topic has one partition, or N if its name ends in `.N`.
pub fn partition_count(topic: &str) -> u16 {
    topic.rsplit_once('.').and_then(|(_, count)| count.parse().ok()).unwrap_or(1)
}

/// The end position of the first frame in `bytes`, including its size field; `None` if the size has not arrived yet.
///
/// # Errors
/// If the size is negative, or the frame would exceed [`FRAME_BYTES_MAX`].
pub fn frame_end(bytes: &[u8]) -> io::Result<Option<usize>> {
    let Some(size) = bytes.first_chunk::<SIZE_BYTES>() else { return Ok(None) };
    let size = u32::from_be_bytes(*size) as usize;
    if size > FRAME_BYTES_MAX - SIZE_BYTES {
        return Err(invalid(format!("a frame of {size} bytes, at most {FRAME_BYTES_MAX} are taken")));
    }
    Ok(Some(SIZE_BYTES + size))
}

/// A Produce to partitions of one topic.
#[derive(Debug, Clone, Copy)]
pub struct Produce<'a> {
    pub correlation: i32,
    pub acks: i16,
    pub topic: &'a str,
    /// The number of batches, and their total size.
    pub batch_count: usize,
    pub batch_bytes: usize,
    partitions: Fields<'a>,
}

/// The batch of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch<'a> {
    pub partition: i32,
    pub bytes: &'a [u8],
    /// Records in the batch, as its header says.
    pub records: i32,
}

/// A decoded request.
#[derive(Debug)]
pub enum Request<'a> {
    Produce(Produce<'a>),
    Fetch(Fetch<'a>),
    Other(Other<'a>),
}

/// A request other than Produce and Fetch, which gets its response at once.
#[derive(Debug)]
pub struct Other<'a> {
    key: i16,
    correlation: i32,
    body: Fields<'a>,
}

/// Reads a whole frame, size field included.
///
/// # Errors
/// Another API or version than the load generator's, or a frame that ends too early.
pub fn read(frame: &[u8]) -> io::Result<Request<'_>> {
    let mut fields = Fields(frame);
    fields.skip(SIZE_BYTES)?;
    let (key, version, correlation) = (fields.i16()?, fields.i16()?, fields.i32()?);
    if !APIS.iter().any(|(known, low, high)| *known == key && (*low..=*high).contains(&version)) {
        return Err(invalid(format!("API {key} version {version} is not served here")));
    }
    fields.string()?;
    match key {
        PRODUCE => produce(correlation, fields).map(Request::Produce),
        FETCH => Fetch::read(correlation, fields).map(Request::Fetch),
        _ => Ok(Request::Other(Other { key, correlation, body: fields })),
    }
}

fn produce(correlation: i32, mut fields: Fields<'_>) -> io::Result<Produce<'_>> {
    fields.string()?;
    let acks = fields.i16()?;
    fields.i32()?;
    let topics = fields.i32()?;
    let topic = fields.string()?;
    let count = fields.i32()?;
    let (1, Ok(batch_count @ 1..)) = (topics, usize::try_from(count)) else {
        return Err(invalid(format!(
            "{topics} topics with {count} partitions in a Produce, not one topic with some"
        )));
    };
    let partitions = fields;
    let batch_bytes = (0..batch_count).map(|_| Ok(fields.batch()?.bytes.len())).sum::<io::Result<_>>()?;
    Ok(Produce { correlation, acks, topic, batch_count, batch_bytes, partitions })
}

impl<'a> Produce<'a> {
    pub fn batches(&self) -> impl Iterator<Item = Batch<'a>> + use<'a> {
        let mut fields = self.partitions;
        (0..self.batch_count).map_while(move |_| fields.batch().ok())
    }

    /// Whether the CRC-32C of each batch is right.
    pub fn crc_ok(&self) -> bool {
        self.batches().all(|Batch { bytes, .. }| {
            let stored = Fields(&bytes[BATCH_CRC_AT..]).i32();
            stored.is_ok_and(|stored| stored as u32 == crc32c(&bytes[BATCH_CRC_AT + 4..]))
        })
    }

    /// Appends the response frame to `out`; nothing with acks=0. `base_offsets` has one offset for each batch.
    pub fn acknowledge(&self, base_offsets: impl IntoIterator<Item = i64>, out: &mut Vec<u8>) {
        if self.acks == 0 {
            return;
        }
        let start = begin(out, self.correlation);
        put_i32(out, 1);
        put_string(out, self.topic);
        put_i32(out, self.batch_count as i32);
        for (batch, base_offset) in self.batches().zip(base_offsets) {
            put_i32(out, batch.partition);
            put_i16(out, 0);
            put_i64(out, base_offset);
            put_i64(out, -1);
            put_i64(out, 0);
        }
        put_i32(out, 0);
        end(out, start);
    }
}

impl Other<'_> {
    /// Appends the response frame to `out`. `address` is advertised to clients, and `offsets` returns the
    /// range of offsets of a topic's partition.
    ///
    /// # Errors
    /// For a truncated frame.
    pub fn respond(
        &self,
        address: SocketAddr,
        offsets: impl Fn(&str, i32) -> Range<i64>,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        let start = begin(out, self.correlation);
        match self.key {
            API_VERSIONS => api_versions(out),
            METADATA => metadata(self.body, address, out)?,
            LIST_OFFSETS => list_offsets(self.body, offsets, out)?,
            INIT_PRODUCER_ID => init_producer_id(out),
            key => return Err(invalid(format!("API {key} is not served here"))),
        }
        end(out, start);
        Ok(())
    }
}

fn api_versions(out: &mut Vec<u8>) {
    put_i16(out, 0);
    put_i32(out, APIS.len() as i32);
    for (key, low, high) in APIS {
        put_i16(out, key);
        put_i16(out, low);
        put_i16(out, high);
    }
}

/// Idempotent producers need an id to start. Their sequence numbers are not checked.
fn init_producer_id(out: &mut Vec<u8>) {
    static NEXT_ID: AtomicI64 = AtomicI64::new(0);
    put_i32(out, 0);
    put_i16(out, 0);
    put_i64(out, NEXT_ID.fetch_add(1, Ordering::Relaxed));
    put_i16(out, 0);
}

fn metadata(mut asked: Fields<'_>, address: SocketAddr, out: &mut Vec<u8>) -> io::Result<()> {
    put_i32(out, 0);
    put_i32(out, 1);
    put_i32(out, 0);
    put_string(out, &address.ip().to_string());
    put_i32(out, address.port().into());
    put_i16(out, -1);
    put_i16(out, -1);
    put_i32(out, 0);
    let topics = asked.i32()?.max(0);
    put_i32(out, topics);
    for _ in 0..topics {
        put_i16(out, 0);
        let name = asked.string()?;
        put_string(out, name);
        out.push(0);
        let partitions = partition_count(name);
        put_i32(out, partitions.into());
        for index in 0..partitions {
            put_i16(out, 0);
            // Leader 0, epoch 0, broker 0 as the only replica and ISR member, and no offline replicas.
            [index.into(), 0, 0, 1, 0, 1, 0, 0].into_iter().for_each(|field| put_i32(out, field));
        }
    }
    Ok(())
}

fn list_offsets(
    mut asked: Fields<'_>,
    offsets: impl Fn(&str, i32) -> Range<i64>,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    asked.skip(4 + 1)?;
    put_i32(out, 0);
    let topics = asked.i32()?.max(0);
    put_i32(out, topics);
    for _ in 0..topics {
        let topic = asked.string()?;
        put_string(out, topic);
        let partitions = asked.i32()?.max(0);
        put_i32(out, partitions);
        for _ in 0..partitions {
            let (index, _epoch, timestamp) = (asked.i32()?, asked.i32()?, asked.i64()?);
            put_i32(out, index);
            put_i16(out, 0);
            put_i64(out, -1);
            let range = offsets(topic, index);
            put_i64(out, if timestamp == LATEST { range.end } else { range.start });
            put_i32(out, 0);
        }
    }
    Ok(())
}

/// A checked cursor over received bytes.
#[derive(Debug, Clone, Copy)]
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, bytes: usize) -> io::Result<&'a [u8]> {
        let Some((head, rest)) = self.0.split_at_checked(bytes) else {
            return Err(invalid("a request that ends within a field"));
        };
        self.0 = rest;
        Ok(head)
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut field = [0; N];
        field.copy_from_slice(self.take(N)?);
        Ok(field)
    }

    fn skip(&mut self, bytes: usize) -> io::Result<()> {
        self.take(bytes).map(|_| ())
    }

    fn i16(&mut self) -> io::Result<i16> {
        self.array().map(i16::from_be_bytes)
    }

    fn i32(&mut self) -> io::Result<i32> {
        self.array().map(i32::from_be_bytes)
    }

    fn i64(&mut self) -> io::Result<i64> {
        self.array().map(i64::from_be_bytes)
    }

    /// A negative value reads as 0.
    fn size(&mut self) -> io::Result<usize> {
        Ok(usize::try_from(self.i32()?).unwrap_or(0))
    }

    fn batch(&mut self) -> io::Result<Batch<'a>> {
        let (partition, length) = (self.i32()?, self.size()?);
        let bytes = self.take(length)?;
        let Some(head) = bytes.first_chunk::<BATCH_HEAD>() else {
            return Err(invalid("a batch shorter than its header"));
        };
        Ok(Batch { partition, bytes, records: Fields(&head[BATCH_COUNT_AT..]).i32()?.max(0) })
    }

    /// Null reads as empty.
    fn string(&mut self) -> io::Result<&'a str> {
        let bytes = usize::try_from(self.i16()?).unwrap_or(0);
        std::str::from_utf8(self.take(bytes)?).map_err(|error| invalid(error.to_string()))
    }
}

fn begin(out: &mut Vec<u8>, correlation: i32) -> usize {
    let start = out.len();
    put_i32(out, 0);
    put_i32(out, correlation);
    start
}

fn end(out: &mut [u8], start: usize) {
    let size = (out.len() - start - SIZE_BYTES) as u32;
    out[start..start + SIZE_BYTES].copy_from_slice(&size.to_be_bytes());
}

fn put_i16(out: &mut Vec<u8>, value: i16) {
    out.extend_from_slice(&value.to_be_bytes());
}

fn put_i32(out: &mut Vec<u8>, value: i32) {
    out.extend_from_slice(&value.to_be_bytes());
}

fn put_i64(out: &mut Vec<u8>, value: i64) {
    out.extend_from_slice(&value.to_be_bytes());
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    put_i16(out, text.len() as i16);
    out.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Bytes, BytesMut};
    use thalweg_protocol::batch::BatchBuilder;
    use thalweg_protocol::produce::{PartitionProduceResponse, ProduceResponse, TopicProduceResponse};
    use thalweg_protocol::{TopicRef, frame, produce};

    fn produce_frame(batch: &[u8]) -> Vec<u8> {
        let mut frame = vec![0; 4];
        put_i16(&mut frame, 0);
        put_i16(&mut frame, 7);
        put_i32(&mut frame, 77);
        put_string(&mut frame, "client");
        put_i16(&mut frame, -1);
        put_i16(&mut frame, -1);
        put_i32(&mut frame, 1000);
        put_i32(&mut frame, 1);
        put_string(&mut frame, "topic");
        put_i32(&mut frame, 2);
        for partition in [0, 5] {
            put_i32(&mut frame, partition);
            put_i32(&mut frame, batch.len() as i32);
            frame.extend_from_slice(batch);
        }
        end(&mut frame, 0);
        frame
    }

    fn batch() -> Vec<u8> {
        BatchBuilder::new().record(1, None, Some(b"one")).record(2, None, Some(b"two")).build()
    }

    #[test]
    fn produce_requests_and_responses_match_the_full_codec() {
        let (batch, mut out) = (batch(), Vec::new());
        let request = produce_frame(&batch);
        assert_eq!(frame_end(&request).unwrap(), Some(request.len()));
        let Request::Produce(ours) = read(&request).unwrap() else { panic!("not a Produce") };
        let body = Bytes::copy_from_slice(&request[4..]);
        let header = frame::RequestHeader::parse(&body).unwrap();
        let theirs = produce::ProduceRequest::decode(body.clone(), header.body_at, 7).unwrap();
        let partition = theirs.topics().next().unwrap().partitions().next().unwrap();
        let bytes = partition.records.as_deref().unwrap();
        assert_eq!(
            Vec::from_iter(ours.batches()),
            [0, 5].map(|partition| Batch { partition, bytes, records: 2 })
        );
        assert_eq!((ours.batch_bytes, ours.acks, ours.topic), (2 * bytes.len(), theirs.acks(), "topic"));
        assert!(ours.crc_ok());

        ours.acknowledge([41, 43], &mut out);
        let partitions =
            vec![PartitionProduceResponse::appended(0, 41, 0), PartitionProduceResponse::appended(5, 43, 0)];
        let topics = vec![TopicProduceResponse { topic: TopicRef::Name("topic"), partitions }];
        let mut full = BytesMut::new();
        ProduceResponse { topics, ..Default::default() }.encode(77, 7, &mut full).unwrap();
        assert_eq!(out, full);
    }

    #[test]
    fn a_damaged_batch_has_a_wrong_crc() {
        let mut request = produce_frame(&batch());
        *request.last_mut().unwrap() ^= 1;
        let Request::Produce(produce) = read(&request).unwrap() else { panic!("not a Produce") };
        assert!(!produce.crc_ok());
    }

    #[test]
    fn truncated_frames_and_wrong_lengths_are_refused() {
        let request = produce_frame(&batch());
        for cut in 4..request.len() {
            assert!(read(&request[..cut]).is_err(), "cut at {cut}");
        }
        assert!(frame_end(&u32::MAX.to_be_bytes()).is_err());
        assert!(frame_end(&[0, 0]).unwrap().is_none());
    }

    #[test]
    fn acks_0_gets_no_response() {
        let mut request = produce_frame(&batch());
        let acks_at = 4 + 8 + 2 + "client".len() + 2;
        request[acks_at..acks_at + 2].copy_from_slice(&[0, 0]);
        let Request::Produce(produce) = read(&request).unwrap() else { panic!("not a Produce") };
        let mut out = Vec::new();
        produce.acknowledge([0, 0], &mut out);
        assert!(out.is_empty());
    }
}
