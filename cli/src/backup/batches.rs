//! Reads the records of the metadata log and the internal topics, and appends batches to a partition that is being restored.

use thalweg_engine_core::format::epoch_checkpoint;
use thalweg_engine_core::format::meta_properties::MetaProperties;
use thalweg_engine_core::io::AlignedBuf;
use thalweg_engine_core::log::is_legacy_format;
use thalweg_metadata::MetadataImage;
use thalweg_protocol::batch::{BatchView, HEADER_BYTES, Record, Records, stamp};
use thalweg_standalone::offline::MetadataReader;

use super::Result;
use super::scanner::Header;
use super::source::{Partition, Segment};
use crate::bounds::COPY_CHUNK_BYTES;
use crate::dump_log::{legacy, unpack};
use crate::failure::Failure;

/// The result of applying a batch. The error says why the batch is unusable.
pub(super) type Applied = std::result::Result<(), String>;

/// Passes each batch from the log start offset on to `apply`.
pub(super) fn for_each(
    partition: &Partition,
    mut apply: impl FnMut(&BatchView<'_>) -> Applied,
) -> Result<()> {
    let mut buffer = AlignedBuf::zeroed(*COPY_CHUNK_BYTES.end());
    partition.segments.iter().try_for_each(|segment| {
        for_each_in(segment, &mut buffer, |batch| {
            if batch.last_offset() < partition.cut.log_start { Ok(()) } else { apply(batch) }
        })
    })
}

fn for_each_in(
    segment: &Segment,
    buffer: &mut AlignedBuf,
    mut apply: impl FnMut(&BatchView<'_>) -> Applied,
) -> Result<()> {
    let unreadable = |at: u64, why: &str| {
        Failure::message(format!("Failed to read {} at byte {at}: {why}.", segment.path.display()))
    };
    // `pending` holds the bytes from `position` onwards.
    let (mut pending, mut position) = (Vec::new(), 0);
    while position < segment.bytes {
        let read = position + pending.len() as u64;
        if read == segment.bytes || pending.len() >= HEADER_BYTES && Header::parse(&pending).is_none() {
            return Err(unreadable(position, "no whole batch starts there"));
        }
        pending.extend_from_slice(segment.read(buffer, read, segment.bytes - read)?);
        let mut rest = pending.as_slice();
        while let Some((batch, after)) =
            Header::parse(rest).and_then(|it| rest.split_at_checked(usize::try_from(it.bytes).ok()?))
        {
            let converted = is_legacy_format(batch).then(|| legacy::convert(batch, true)).transpose();
            let converted = converted.map_err(|why| unreadable(position, &why))?;
            let checked = BatchView::parse(converted.as_deref().unwrap_or(batch))
                .and_then(|view| view.check_crc().map(|()| view));
            checked
                .map_err(|error| error.to_string())
                .and_then(|view| apply(&view))
                .map_err(|why| unreadable(position, &why))?;
            (position, rest) = (position + batch.len() as u64, after);
        }
        pending.drain(..pending.len() - rest.len());
    }
    Ok(())
}

/// Passes each record of a batch to `apply`.
pub(super) fn for_each_record(
    batch: &BatchView<'_>,
    mut apply: impl FnMut(Record<'_>) -> Applied,
) -> Applied {
    let body = unpack(batch.codec().ok_or("the codec is unknown")?, batch.body())
        .map_err(|error| error.to_string())?;
    Records::new(&body, batch.count())
        .try_for_each(|record| apply(record.map_err(|error| error.to_string())?))
}

/// The metadata of a standalone broker; empty without a `log`.
pub(super) fn metadata(log: Option<&Partition>, identity: &MetaProperties) -> Result<MetadataImage> {
    let mut reader = MetadataReader::new(identity.node_id.unwrap_or(0)).map_err(Failure::message)?;
    log.map_or(Ok(()), |log| for_each(log, |batch| reader.apply(batch)))?;
    Ok(reader.finish())
}

/// Queues a batch that the tool has built for appending to the partition, in the latest leader epoch.
pub(super) fn append(partition: &mut Partition, mut batch: Vec<u8>) {
    let cut = &mut partition.cut;
    let latest = epoch_checkpoint::decode(&cut.epochs).ok().and_then(|epochs| Some(epochs.last()?.epoch));
    if latest.is_none() {
        cut.epochs =
            epoch_checkpoint::encode(&[epoch_checkpoint::EpochStart { epoch: 0, start_offset: cut.log_end }]);
    }
    stamp(&mut batch, cut.log_end, latest.unwrap_or(0));
    cut.log_end = Header::parse(&batch).map_or(cut.log_end, |header| header.last_offset + 1);
    partition.appendix.extend(batch);
}
