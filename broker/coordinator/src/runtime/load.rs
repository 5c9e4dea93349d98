//! Loads a partition by replaying its log, at startup, when this broker becomes its leader, or after a failed write.

use std::rc::Rc;

use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::log::{Isolation, Log, ReadRequest, decompress, decompression_permit, first_batch};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::batch::{BatchView, Codec};

use super::{CoordinatorRuntime, LoadState, Partition, StateMachine};
use crate::bounds::{LOAD_BACKOFF_MAX, LOAD_READ_BYTES, RECORDS_PER_YIELD, RELOAD_DELAY, RETRY_BACKOFF_MIN};

/// Starts loading in the background. An empty partition is ready at once.
pub(super) fn begin<S: StateMachine>(runtime: &Rc<CoordinatorRuntime<S>>, partition: &Rc<Partition<S>>) {
    if partition.log.log_start() == partition.log.end() {
        return partition.load_state.set(LoadState::Ready);
    }
    runtime.io.spawn("coordinator load", load(Rc::clone(runtime), Rc::clone(partition))).detach();
}

/// Reloads a partition that has [failed](Partition::fail) from its log.
pub(super) async fn reload<S: StateMachine>(runtime: &Rc<CoordinatorRuntime<S>>, failed: Rc<Partition<S>>) {
    runtime.io.sleep(RELOAD_DELAY).await;
    if !runtime.is_current(&failed) {
        return;
    }
    let (id, contents) = (failed.id, S::CONTENTS);
    if let Some(suppressed) = runtime.failure_due("reload") {
        tracing::warn!(partition = %failed.log.name(), suppressed, "Reloading {contents} from the log, because a write has failed");
    }
    runtime.partitions.borrow_mut().remove(&id);
    let _loading = runtime.partition(id);
    S::unload(runtime, vec![failed]).await;
}

async fn load<S: StateMachine>(runtime: Rc<CoordinatorRuntime<S>>, partition: Rc<Partition<S>>) {
    let (started, contents) = (runtime.io.now(), S::CONTENTS);
    match replay(&runtime, &partition.log).await {
        Ok(replay) => {
            partition.loaded_end.set(partition.log.end().get());
            let summary = S::install(&runtime, &partition, replay).await;
            if partition.has_failed() {
                return;
            }
            partition.load_state.set(LoadState::Ready);
            let took = runtime.io.now().since(started);
            if runtime.may_log(&partition, "load") {
                tracing::info!(partition = %partition.log.name(), "Finished loading {contents} in {took:?}: {summary}");
            }
        }
        Err(cause) => {
            partition.load_state.set(LoadState::Failed);
            tracing::error!(
                event = "coordinator_load_failed",
                partition = %partition.log.name(),
                "Error loading {contents}: {cause}. Clients that this partition coordinates get NOT_COORDINATOR."
            );
        }
    }
}

/// Replays every batch in order. I/O errors are retried indefinitely; any other error fails the load.
async fn replay<S: StateMachine>(
    runtime: &CoordinatorRuntime<S>,
    log: &Rc<Log>,
) -> Result<S::Replay, String> {
    let io = &runtime.io;
    let mut replay = S::Replay::default();
    let mut records = 0;
    let mut backoff = RETRY_BACKOFF_MIN;
    let mut offset = log.log_start().get();
    // Replay up to the log end: a new leader must also see records above the high watermark, and those that
    // it was still appending as a follower.
    let end = log.end().get();
    if !log.wait_for_early_batches().await {
        return Err(
            "the log was closed, or its directory has failed, before its last batches were committed"
                .to_owned(),
        );
    }
    while offset < end.max(log.committed().get()) {
        log.wait_past(Offset::new(offset), Isolation::Replica).await;
        let request = ReadRequest { offset, max_bytes: LOAD_READ_BYTES, at_least_one: true, once: true };
        let read = log.read_isolated(request, Isolation::Replica).await;
        let slice = match read
            .and_then(|slice| runtime.replicas.check_nothing_skipped(log, offset).map(|()| slice))
            .inspect_err(|error| runtime.replicas.report_read_error(log.id(), offset, error))
        {
            Ok(slice) => slice,
            Err(ReadError::Io(failure)) => {
                let (partition, contents) = (log.name(), S::CONTENTS);
                tracing::warn!(%partition, "Failed to read {contents}: {failure}. Retrying in {backoff:?}.");
                io.sleep(backoff).await;
                backoff = (2 * backoff).min(LOAD_BACKOFF_MAX);
                continue;
            }
            Err(error) => return Err(error.to_string()),
        };
        backoff = RETRY_BACKOFF_MIN;
        if slice.next_offset <= offset {
            return Err(format!("the read at offset {offset} returned no batch"));
        }
        let bytes = slice.bytes.concat();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let replayed = replay_first::<S>(io, &mut replay, &mut rest).await;
            records +=
                replayed.map_err(|cause| format!("invalid batch at or after offset {offset}: {cause}"))?;
            if records >= RECORDS_PER_YIELD {
                records = 0;
                io.yield_now().await;
            }
        }
        offset = slice.next_offset;
    }
    Ok(replay)
}

/// Validates and replays the first batch in `bytes`, and advances past it. Returns its record count.
async fn replay_first<S: StateMachine>(
    io: &Io,
    replay: &mut S::Replay,
    bytes: &mut &[u8],
) -> Result<u64, String> {
    let all = *bytes;
    let _permit = decompression_permit(io, all).await;
    let (batch, stored_bytes) = first_batch(io, all).await?;
    *bytes = &all[stored_bytes..];
    let view = BatchView::parse(&batch).map_err(|error| error.to_string())?;
    view.check_range().and_then(|()| view.check_crc()).map_err(|error| error.to_string())?;
    let body = match view.codec() {
        Some(Codec::None) => None,
        Some(codec) => Some(decompress(io, codec, view.body()).await?),
        None => return Err("unknown compression codec".to_owned()),
    };
    S::replay(replay, &view, body.as_deref())?;
    Ok(u64::try_from(view.count()).unwrap_or(0))
}
