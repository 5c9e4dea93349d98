//! Builds a batch from some of a stored batch's records, for a log that begins or ends inside it.

use std::ops::Range;

use thalweg_engine_io::reactor::Io;
use thalweg_protocol::batch::{
    ATTRIBUTES_AT, BASE_OFFSET_AT, BASE_SEQUENCE_AT, BASE_TIMESTAMP_AT, BatchView, COUNT_AT, Codec,
    LAST_OFFSET_DELTA_AT, NO_TIMESTAMP, PRODUCER_EPOCH_AT, PRODUCER_ID_AT, Records, TimestampType,
    renumber_record_start,
};

use super::reseal::new_header;
use super::sliced::SlicedBuffer;
use super::{compress, decompress, decompression_permit, first_batch};

/// The batch that covers exactly `offsets`, with those records of the first batch in `stored` that have one of them. There may be
/// none. It has no producer, because the producer's sequence numbers would not fit it. None if it would have a part of a transaction.
///
/// # Errors
/// A description of why the batch is invalid, or cannot cover that many offsets.
pub async fn part_of_batch(io: &Io, stored: &[u8], offsets: Range<i64>) -> Result<Option<Vec<u8>>, String> {
    let last_offset_delta = i32::try_from(offsets.end - 1 - offsets.start)
        .map_err(|error| format!("one batch cannot cover the offsets {offsets:?}: {error}"))?;
    let _permit = decompression_permit(io, stored).await;
    let (batch, _) = first_batch(io, stored).await?;
    let view = BatchView::parse(&batch).map_err(|error| error.to_string())?;
    let codec = view.codec().ok_or("unknown compression codec")?;
    let Selected { body, count, max_timestamp } = match codec {
        Codec::None => select(io, &view, view.body(), &offsets).await?,
        codec => select(io, &view, &decompress(io, codec, view.body()).await?, &offsets).await?,
    };
    if count > 0 && view.is_transactional() {
        return Ok(None);
    }
    let mut header = new_header(&view, codec, max_timestamp);
    header.put(BASE_OFFSET_AT, &offsets.start.to_be_bytes());
    header.put(LAST_OFFSET_DELTA_AT, &last_offset_delta.to_be_bytes());
    header.put(COUNT_AT, &count.to_be_bytes());
    header.put(PRODUCER_ID_AT, &(-1_i64).to_be_bytes());
    header.put(PRODUCER_EPOCH_AT, &(-1_i16).to_be_bytes());
    header.put(BASE_SEQUENCE_AT, &(-1_i32).to_be_bytes());
    if count == 0 {
        header.put(ATTRIBUTES_AT, &0_i16.to_be_bytes());
        header.put(BASE_TIMESTAMP_AT, &NO_TIMESTAMP.to_be_bytes());
    }
    let body = if count == 0 || codec == Codec::None { body } else { compress(io, codec, &body).await? };
    Ok(Some(header.seal_in_slices(io, &body).await))
}

/// Uncompressed records whose offset deltas count from the start of a range.
struct Selected {
    body: Vec<u8>,
    count: i32,
    max_timestamp: i64,
}

async fn select(
    io: &Io,
    view: &BatchView<'_>,
    body: &[u8],
    offsets: &Range<i64>,
) -> Result<Selected, String> {
    let mut selected = Selected { body: Vec::new(), count: 0, max_timestamp: NO_TIMESTAMP };
    let (mut rest, mut kept, mut start) = (body, SlicedBuffer::new(Some(io)), Vec::new());
    for record in Records::without_headers(body, view.count()) {
        let record = record.map_err(|error| error.to_string())?;
        let offset = view.base_offset() + i64::from(record.offset_delta);
        start.clear();
        let (unchanged, bytes) = renumber_record_start(rest, (offset - offsets.start) as i32, &mut start)
            .map_err(|error| error.to_string())?;
        rest = &rest[bytes..];
        if !offsets.contains(&offset) {
            kept.pace().spend(bytes).await;
            continue;
        }
        kept.extend(&[&start, unchanged]).await;
        selected.count += 1;
        selected.max_timestamp = selected.max_timestamp.max(match view.timestamp_type() {
            TimestampType::CreateTime => view.base_timestamp().wrapping_add(record.timestamp_delta),
            TimestampType::LogAppendTime => view.max_timestamp(),
        });
    }
    Ok(Selected { body: kept.into_vec(), ..selected })
}
