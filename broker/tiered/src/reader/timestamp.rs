//! The first record at or after a timestamp, across both tiers.
//!
//! The search moves from the log start through the remote segments, and then asks the local log. If local retention has
//! deleted unsearched records by the time that the local log answers, it goes on in their remote segments.

use std::rc::Rc;

use thalweg_engine_core::format::time_index::{TimeIndexView, TimestampOffset};
use thalweg_engine_core::log::{Isolation, TimestampedOffset, decompress, decompression_permit, first_batch};
use thalweg_engine_core::reactor::Boxed;
use thalweg_protocol::batch::{BatchView, Codec, Records, TimestampType};

use super::bounds::{TURN_ENTRIES, TURN_SEGMENTS};
use super::download::Opened;
use super::partition::{Located, View};
use super::scan::Scan;
use super::{Log, RemoteError, RemoteReader};
use crate::layout::IndexKind;

type Found = Result<Option<TimestampedOffset>, RemoteError>;

impl RemoteReader {
    /// The first visible record of both tiers with a timestamp at or after `timestamp_ms`. Its downloads outlive the call.
    ///
    /// # Errors
    /// If a segment that may have the record cannot be read.
    pub fn offset_for_timestamp<'a>(
        &'a self,
        log: &'a Rc<Log>,
        timestamp_ms: i64,
        isolation: Isolation,
    ) -> Boxed<'a, Found> {
        Box::pin(async move {
            let (view, mut from, mut visited) = (View::new(self, log), 0, 0);
            loop {
                from = from.max(log.log_start().get());
                if from >= log.local_start().get() {
                    let found = log.look_up_timestamp(Some(timestamp_ms), isolation).await;
                    if from >= log.local_start().get() {
                        return Ok(found?);
                    }
                    continue;
                }
                let searched = async {
                    let located = view.locate(from).await?;
                    Ok((self.search(&view, &located, from, timestamp_ms).await?, located.end))
                };
                match searched.await {
                    Ok((Some(found), _)) if found.offset >= log.log_start().get() => {
                        return Ok(
                            Some(found).filter(|found| found.offset < log.visible_end(isolation).get())
                        );
                    }
                    Ok((None, end)) => from = end,
                    Err(error) if from >= log.log_start().get() => {
                        self.report(log, from, &error);
                        return Err(error);
                    }
                    // The log start has moved meanwhile.
                    Ok((Some(_), _)) | Err(_) => {}
                }
                visited += 1;
                if visited % TURN_SEGMENTS == 0 {
                    self.io.yield_now().await;
                }
            }
        })
    }

    /// Searches one segment, from the offset `from` on.
    async fn search(&self, view: &View<'_>, located: &Located, from: i64, timestamp_ms: i64) -> Found {
        if located.segment.max_timestamp_ms < timestamp_ms {
            return Ok(None);
        }
        self.count(view.log.id(), |counts| counts.requests += 1);
        let opened = self.downloads.open(&located.segment).get().await?;
        let hint = self.hint(&opened, timestamp_ms).await?.filter(|hint| hint.offset > from);
        let _memory = self.memory.acquire(self.reservation(&opened, 1)).await;
        let mut scan = Scan::new(self, &view.history, &opened);
        scan.seek(hint.map_or(from, |hint| hint.offset), None).await?;
        if let Some(hint) = hint
            && scan.next.is_none_or(|batch| batch.max_timestamp != hint.timestamp)
        {
            // The index is only a shortcut, so the search goes on without it.
            let what = format!(
                "no batch has timestamp {} at offset {}, as the time index says",
                hint.timestamp, hint.offset
            );
            self.report(view.log, from, &RemoteError::damaged(&opened.segment, what));
            scan.seek(from, None).await?;
        }
        while let Some(batch) = scan.next.filter(|batch| batch.last_offset < located.end) {
            scan.advance(&batch).await?;
            if batch.max_timestamp >= timestamp_ms {
                let found = self.search_batch(&scan.joined(&batch), from, timestamp_ms).await;
                if let Some(found) = found.map_err(|what| scan.damaged(batch.start, what))? {
                    return Ok(Some(found));
                }
            }
            scan.release();
        }
        Ok(None)
    }

    /// An entry of the time index up to which all records are earlier than `timestamp_ms`. It is the lower of two, so that
    /// one damaged entry cannot skip records.
    async fn hint(
        &self,
        opened: &Rc<Opened>,
        timestamp_ms: i64,
    ) -> Result<Option<TimestampOffset>, RemoteError> {
        let index = self.downloads.index(opened, IndexKind::Time).await?;
        let index = TimeIndexView::new(opened.segment.start_offset, &index);
        let later = index.lookup(timestamp_ms.saturating_sub(1));
        let earlier = index.lookup(later.timestamp.saturating_sub(1));
        let lower = if earlier.offset <= later.offset { earlier } else { later };
        Ok(Some(lower).filter(|hint| hint.timestamp >= 0))
    }

    async fn search_batch(
        &self,
        stored: &[u8],
        from: i64,
        timestamp_ms: i64,
    ) -> Result<Option<TimestampedOffset>, String> {
        let _permit = decompression_permit(&self.io, stored).await;
        let (batch, _) = first_batch(&self.io, stored).await?;
        let batch = BatchView::parse(&batch).map_err(|error| error.to_string())?;
        let found = |offset, timestamp_ms| TimestampedOffset {
            offset,
            timestamp_ms,
            leader_epoch: batch.leader_epoch(),
        };
        if batch.timestamp_type() == TimestampType::LogAppendTime {
            return Ok(Some(found(batch.base_offset().max(from), batch.max_timestamp())));
        }
        let unpacked = match batch.codec().ok_or("unknown compression codec")? {
            Codec::None => None,
            codec => Some(decompress(&self.io, codec, batch.body()).await?),
        };
        for (index, record) in
            Records::without_headers(unpacked.as_deref().unwrap_or(batch.body()), batch.count()).enumerate()
        {
            let record = record.map_err(|error| error.to_string())?;
            let record_ms = batch.base_timestamp().saturating_add(record.timestamp_delta);
            let offset = batch.base_offset().saturating_add(record.offset_delta.into());
            if record_ms >= timestamp_ms && offset >= from {
                return Ok(Some(found(offset, record_ms)));
            }
            if (index + 1) % TURN_ENTRIES == 0 {
                self.io.yield_now().await;
            }
        }
        Ok(None)
    }
}
