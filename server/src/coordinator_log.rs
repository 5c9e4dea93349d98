//! The internal topics in which coordinators keep what they know, of groups and of transactions: made when a coordinator is first
//! looked for, as Kafka makes them, and read back at a start.

use std::rc::Rc;

use thalweg_engine::error::ReadError;
use thalweg_engine::log::{Isolation, Log, ReadRequest, first_batch, unpack};
use thalweg_protocol::batch::{BatchView, Codec};

use crate::bounds::{GROUP_READ_BYTES, GROUP_READ_PAUSE_MAX, GROUP_READ_PAUSE_MIN};
use crate::shard::ServerShard;

/// Records between two turns for others.
const RECORDS_PER_TURN: u64 = 2000;

/// Gives `apply` every batch of a partition in order, with what it unpacks to if it is compressed. `what` it holds stands in the
/// log: what fails may pass, and is tried again.
///
/// # Errors
/// What cannot be read, or the first error of `apply`.
pub async fn replay(
    shard: &ServerShard,
    log: &Rc<Log>,
    what: &str,
    mut apply: impl FnMut(&BatchView<'_>, Option<&[u8]>) -> Result<(), String>,
) -> Result<(), String> {
    let mut records = 0;
    let mut pause = GROUP_READ_PAUSE_MIN;
    let mut offset = log.log_start();
    // Also what followers are still fetching, and what this broker was storing as one of them: a new leader has to know it.
    let end = log.end();
    while offset < end.max(log.committed()) {
        log.wait_past(offset, Isolation::Replica).await;
        let request = ReadRequest { offset, max_bytes: GROUP_READ_BYTES, at_least_one: true, once: true };
        let slice = match log.read_isolated(request, Isolation::Replica).await {
            Ok(slice) => slice,
            Err(ReadError::Io(failure)) => {
                let partition = log.name();
                tracing::warn!(%partition, "Its {what} cannot be read, next attempt in {pause:?}: {failure}");
                shard.io.sleep(pause).await;
                pause = (2 * pause).min(GROUP_READ_PAUSE_MAX);
                continue;
            }
            Err(error) => return Err(error.to_string()),
        };
        pause = GROUP_READ_PAUSE_MIN;
        // One that goes back before the offset asked for is not possible: offsets are read batch by batch.
        if slice.next_offset <= offset {
            return Err(format!("nothing can be read at offset {offset}"));
        }
        let unread = |what: String| format!("a batch behind offset {offset}: {what}");
        let bytes = slice.bytes.concat();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (batch, stored_bytes) = first_batch(&shard.io, rest).await.map_err(unread)?;
            rest = &rest[stored_bytes..];
            let view = BatchView::parse(&batch).map_err(|error| unread(error.to_string()))?;
            view.check_range().and_then(|()| view.check_crc()).map_err(|error| unread(error.to_string()))?;
            let body = match view.codec() {
                Some(Codec::None) => None,
                Some(codec) => Some(unpack(&shard.io, codec, view.body()).await.map_err(unread)?),
                None => return Err(unread("its codec is unknown".to_owned())),
            };
            apply(&view, body.as_deref()).map_err(unread)?;
            records += u64::try_from(view.count()).unwrap_or(0);
            if records >= RECORDS_PER_TURN {
                records = 0;
                shard.io.yield_now().await;
            }
        }
        offset = slice.next_offset;
    }
    Ok(())
}
