//! Records as callers see them, and their encoding as one Kafka record batch.

use std::borrow::{Borrow, Cow};
use std::cell::Cell;
use std::time::SystemTime;

use bytes::Bytes;
use thalweg_protocol::batch::{self, BatchBuilder};

use super::Error;
use crate::embedded::bounds::EMBEDDED_STAGED_BATCH_BYTES_MAX;

/// A record to append.
///
/// ```
/// # use thalweg_engine::Record;
/// let record = Record::new("21.5").key("sensor-7").header("unit", "celsius").timestamp_ms(1_700_000_000_000);
/// ```
///
/// The methods copy their arguments. To avoid that, or for a record without a value, set the fields of `Record::default()`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The key, which only [compaction](super::Retention::compact) interprets.
    pub key: Option<Bytes>,
    /// The value. None is what Kafka calls a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order. Names may repeat.
    pub headers: Vec<Header>,
    /// Milliseconds since the Unix epoch, at least 0. None means the time of the append.
    pub timestamp_ms: Option<i64>,
}

/// A named value that accompanies a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The name. Invalid UTF-8 from a Kafka client is read as U+FFFD.
    pub name: String,
    /// The value, which Kafka allows to be null.
    pub value: Option<Bytes>,
}

/// A record that was read from a log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredRecord {
    /// The record's position in its log.
    pub offset: u64,
    /// Milliseconds since the Unix epoch; -1 if a Kafka client has set none.
    pub timestamp_ms: i64,
    /// The key, if the record has one.
    pub key: Option<Bytes>,
    /// The value, if the record has one. It shares its memory with the other records of its read.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<Header>,
}

/// The result of a read: a slice of [`StoredRecord`]s in offset order, and the offset at which to continue.
#[derive(Clone, Debug)]
pub struct Records {
    pub(super) records: Vec<StoredRecord>,
    pub(super) next_offset: u64,
}

impl Record {
    /// A record with this value, and without a key or headers.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let record = Record::new("21.5");
    /// ```
    pub fn new(value: impl AsRef<[u8]>) -> Record {
        Record { value: Some(Bytes::copy_from_slice(value.as_ref())), ..Record::default() }
    }

    /// Sets the key.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let record = Record::new("21.5").key("sensor-7");
    /// ```
    #[must_use]
    pub fn key(self, key: impl AsRef<[u8]>) -> Record {
        Record { key: Some(Bytes::copy_from_slice(key.as_ref())), ..self }
    }

    /// Adds a header.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let record = Record::new("21.5").header("unit", "celsius");
    /// ```
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl AsRef<[u8]>) -> Record {
        self.headers.push(Header { name: name.into(), value: Some(Bytes::copy_from_slice(value.as_ref())) });
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch. Retention by age goes by it.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let record = Record::new("21.5").timestamp_ms(1_700_000_000_000);
    /// ```
    #[must_use]
    pub fn timestamp_ms(self, timestamp_ms: i64) -> Record {
        Record { timestamp_ms: Some(timestamp_ms), ..self }
    }

    /// A lower bound of the encoded size.
    pub(super) fn payload_bytes(&self) -> usize {
        let bytes = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|header| header.name.len() + bytes(&header.value) + 2);
        bytes(&self.key) + bytes(&self.value) + headers.sum::<usize>()
    }
}

impl Records {
    /// The offset for the next read. It can be more than one past the last record, because a broker's logs have gaps.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// # let dir = tempfile::tempdir()?;
    /// # let engine = Engine::open(&dir, Options::default())?;
    /// # let log = engine.log("events", 0)?;
    /// log.append([Record::new("a"), Record::new("b")]).wait()?;
    /// assert_eq!(log.read(0, 1 << 20).wait()?.next_offset(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn next_offset(&self) -> u64 {
        self.next_offset
    }
}

impl std::ops::Deref for Records {
    type Target = [StoredRecord];

    fn deref(&self) -> &[StoredRecord] {
        &self.records
    }
}

impl IntoIterator for Records {
    type Item = StoredRecord;
    type IntoIter = std::vec::IntoIter<StoredRecord>;

    fn into_iter(self) -> Self::IntoIter {
        self.records.into_iter()
    }
}

impl<'a> IntoIterator for &'a Records {
    type Item = &'a StoredRecord;
    type IntoIter = std::slice::Iter<'a, StoredRecord>;

    fn into_iter(self) -> Self::IntoIter {
        self.records.iter()
    }
}

thread_local! {
    /// An empty builder with the memory of this thread's last small batch.
    static SPARE_BUILDER: Cell<Option<BatchBuilder>> = const { Cell::new(None) };
}

/// Encodes the records of one append as a batch of at most `bytes_max`, and passes it to `consume`.
pub(super) fn encode<T>(
    records: impl IntoIterator<Item = impl Borrow<Record>>,
    bytes_max: usize,
    consume: impl FnOnce(Cow<'_, [u8]>) -> T,
) -> Result<T, Error> {
    let mut encoder = Encoder::new();
    encoder.push(records, bytes_max)?;
    if encoder.records() == 0 {
        return Err(Error::InvalidArgument("an append needs at least one record".to_owned()));
    }
    Ok(encoder.finish(consume))
}

/// A Kafka batch that is being built.
pub(super) struct Encoder(BatchBuilder);

impl Encoder {
    pub fn new() -> Encoder {
        // The destructor of another thread-local value may append after this one is gone.
        Encoder(SPARE_BUILDER.try_with(Cell::take).ok().flatten().unwrap_or_default())
    }

    pub fn bytes(&self) -> usize {
        self.0.total_bytes()
    }

    pub fn records(&self) -> u64 {
        self.0.count().cast_unsigned().into()
    }

    /// Adds records, unless the batch would exceed `bytes_max`.
    pub fn push(
        &mut self,
        records: impl IntoIterator<Item = impl Borrow<Record>>,
        bytes_max: usize,
    ) -> Result<(), Error> {
        let check_size =
            |bytes| if bytes > bytes_max { Err(Error::TooLarge { bytes, max: bytes_max }) } else { Ok(()) };
        let mut now_ms = None;
        for record in records {
            let record: &Record = record.borrow();
            let timestamp_ms =
                record.timestamp_ms.unwrap_or_else(|| *now_ms.get_or_insert_with(wall_clock_ms));
            if timestamp_ms < 0 {
                return Err(Error::InvalidArgument(format!(
                    "a timestamp must be at least 0, but is {timestamp_ms}"
                )));
            }
            // Check before copying too, because the builder panics at 2 GiB.
            check_size(self.bytes() + record.payload_bytes())?;
            let headers = record.headers.iter();
            let headers: Vec<_> = headers
                .map(|header| batch::Header { key: header.name.as_bytes(), value: header.value.as_deref() })
                .collect();
            self.0.push(timestamp_ms, record.key.as_deref(), record.value.as_deref(), &headers);
            check_size(self.bytes())?;
        }
        Ok(())
    }

    /// Passes the batch, which has a record, to `consume`. A small batch is borrowed, which saves its allocations. A large one is
    /// owned, which saves a copy.
    pub fn finish<T>(self, consume: impl FnOnce(Cow<'_, [u8]>) -> T) -> T {
        let Encoder(mut batch) = self;
        if batch.total_bytes() > EMBEDDED_STAGED_BATCH_BYTES_MAX {
            return consume(Cow::Owned(batch.build()));
        }
        let consumed = consume(Cow::Borrowed(batch.build_in_place()));
        batch.clear();
        let _kept = SPARE_BUILDER.try_with(|spare| spare.set(Some(batch)));
        consumed
    }
}

fn wall_clock_ms() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}
