//! Scans a segment's bytes in chunks of any size, checks the CRC of each batch, and builds the indexes.

use thalweg_engine_core::format::segment_index::{BatchSpan, IndexBytes, IndexLimits, SegmentIndexer};
use thalweg_protocol::batch::{
    ATTRIBUTES_AT, BATCH_LENGTH_AT, CRC_AT, HEADER_BYTES, LAST_OFFSET_DELTA_AT, LOG_OVERHEAD_BYTES, MAGIC_AT,
    MAX_TIMESTAMP_AT, NO_TIMESTAMP, PEEK_BYTES,
};
use thalweg_protocol::checksum::{crc32c, crc32c_append};
use thalweg_protocol::message_set;

/// `index.interval.bytes` of the indexes that are built: Kafka's default.
pub(super) const INDEX_INTERVAL_BYTES: u32 = 4096;

/// The header fields of a batch, or of a message in an older format.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    /// The size of the whole batch.
    pub bytes: u64,
    pub last_offset: i64,
    max_timestamp: i64,
    /// None for the older formats, whose checksum is not checked.
    crc: Option<u32>,
}

impl Header {
    /// The length of the header that begins with `start`. Every batch is at least that long.
    fn len(start: &[u8]) -> usize {
        match start.get(MAGIC_AT) {
            None => PEEK_BYTES,
            Some(0 | 1) => message_set::TIMESTAMP_AT + 8,
            Some(_) => HEADER_BYTES,
        }
    }

    /// Parses a header. None if `bytes` do not begin with a complete one.
    pub fn parse(bytes: &[u8]) -> Option<Header> {
        let header = bytes.get(..Header::len(bytes))?;
        let long = |at: usize| Some(i64::from_be_bytes(*header.get(at..)?.first_chunk()?));
        let int = |at: usize| Some(i32::from_be_bytes(*header.get(at..)?.first_chunk()?));
        let bytes = u64::try_from(int(BATCH_LENGTH_AT)?).ok()? + LOG_OVERHEAD_BYTES as u64;
        let (delta, max_timestamp, crc) = match header[MAGIC_AT] {
            0 => (0, NO_TIMESTAMP, None),
            1 => (0, long(message_set::TIMESTAMP_AT)?, None),
            2 => (int(LAST_OFFSET_DELTA_AT)?, long(MAX_TIMESTAMP_AT)?, Some(int(CRC_AT)?.cast_unsigned())),
            _ => return None,
        };
        let last_offset = long(0)?.checked_add(delta.into()).filter(|last| (0..i64::MAX).contains(last))?;
        (bytes >= header.len() as u64).then_some(Header { bytes, last_offset, max_timestamp, crc })
    }
}

/// A streaming parser of one segment.
pub struct Scanner {
    indexer: SegmentIndexer,
    index: IndexBytes,
    /// The position of the current batch.
    position: u64,
    next_offset: i64,
    state: State,
    /// The position of the first batch that is damaged.
    damage: Option<u64>,
}

enum State {
    /// Reading a header; holds the bytes received so far.
    Header(Vec<u8>),
    Body {
        header: Header,
        left: u64,
        crc: u32,
    },
    /// A header was not valid, so the start of the next batch is unknown.
    Lost,
}

impl Scanner {
    pub fn new(base_offset: i64) -> Scanner {
        let limits = IndexLimits { interval_bytes: INDEX_INTERVAL_BYTES, index_bytes_max: i32::MAX as usize };
        Scanner {
            indexer: SegmentIndexer::new(base_offset, limits),
            index: IndexBytes::default(),
            position: 0,
            next_offset: base_offset,
            state: State::Header(Vec::new()),
            damage: None,
        }
    }

    pub fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            match &mut self.state {
                State::Lost => return,
                State::Header(start) => {
                    let (taken, rest) = bytes.split_at((Header::len(start) - start.len()).min(bytes.len()));
                    start.extend_from_slice(taken);
                    bytes = rest;
                    if start.len() == Header::len(start) {
                        let crc = crc32c(&start[ATTRIBUTES_AT..]);
                        let body = |header: Header| State::Body {
                            header,
                            left: header.bytes - start.len() as u64,
                            crc,
                        };
                        self.state = Header::parse(start).map_or(State::Lost, body);
                    }
                }
                State::Body { left, crc, .. } => {
                    let (taken, rest) =
                        bytes.split_at(usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len()));
                    (*crc, *left, bytes) = (crc32c_append(*crc, taken), *left - taken.len() as u64, rest);
                }
            }
            if let State::Body { header, left: 0, crc } = self.state {
                self.end_batch(header, crc);
            }
        }
    }

    fn end_batch(&mut self, header: Header, crc: u32) {
        let Header { bytes, last_offset, max_timestamp, .. } = header;
        if header.crc.is_some_and(|stored| stored != crc) || last_offset < self.next_offset {
            self.damage.get_or_insert(self.position);
        } else if let Ok(position) = u32::try_from(self.position) {
            // If the index is full, the entry is dropped. Lookups then only scan more.
            let _full =
                self.indexer.append(BatchSpan { last_offset, max_timestamp, position }, &mut self.index);
            self.next_offset = last_offset + 1;
        }
        self.position += bytes;
        self.state = State::Header(Vec::new());
    }

    /// The indexes, and the position of the first batch that is damaged or incomplete.
    pub fn finish(mut self) -> (IndexBytes, Option<u64>) {
        let _full = self.indexer.finish(&mut self.index);
        let is_whole = matches!(&self.state, State::Header(start) if start.is_empty());
        (self.index, self.damage.or((!is_whole).then_some(self.position)))
    }
}
