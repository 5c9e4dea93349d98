//! Follows all changes below the prefix, and fires the session's watches.

use std::convert::Infallible;
use std::time::Duration;

use bytes::BytesMut;
use thalweg_node_store::Change;
use thalweg_runtime::first_of;

use crate::bounds::{BACKOFF_MAX, WATCH_PROBE_AFTER};
use crate::error::Failure;
use crate::gateway::{Gateway, Stream};
use crate::message::{self, Watch, WatchEvent};
use crate::shared::Shared;

/// The watched revision after changes were missed. A watch from it starts at the present.
const PRESENT: i64 = 0;

pub(crate) async fn run(shared: &Shared, mut gateway: Gateway<'_>) -> Result<Infallible, Failure> {
    let mut stalls = 0;
    loop {
        let (opened_at, from) = (shared.io.now(), shared.watched_revision.get());
        // A member that is merely slow gets more time for each stream that has delivered nothing.
        let stall_timeout = (2 * shared.renewal_interval() * (1 + stalls)).min(2 * WATCH_PROBE_AFTER);
        let mut outcome = Ok(());
        let following = async { outcome = follow(shared, &mut gateway).await };
        first_of(Box::pin(following), until_stalled(shared, stall_timeout)).await;
        stalls = if shared.watched_revision.get() == from { stalls + 1 } else { 0 };
        match outcome {
            Ok(()) => {}
            // The changes since the last event do not fit into one response.
            Err(Failure::ResponseTooLarge(_)) => shared.watched_revision.set(PRESENT),
            Err(failure) => return Err(failure),
        }
        shared.io.sleep_until(opened_at.after(BACKOFF_MAX / 2)).await;
        // The token may have expired while the stream was open.
        gateway.log_in().await?;
    }
}

/// Returns when the watch has owed a change for `timeout`, and has delivered none in that time.
async fn until_stalled(shared: &Shared, timeout: Duration) {
    loop {
        let watched = shared.watched_revision.get();
        let is_behind = shared.lag.owed() > watched;
        shared.io.sleep(if is_behind { timeout } else { shared.renewal_interval() / 2 }).await;
        if is_behind && shared.watched_revision.get() == watched {
            return tracing::warn!(
                event = "etcd_watch_stalled",
                "The watch on etcd has not delivered a change for {timeout:?}, so its member may hang. Opening another one."
            );
        }
    }
}

/// Reads one stream, until another one is needed.
async fn follow(shared: &Shared, gateway: &mut Gateway<'_>) -> Result<(), Failure> {
    // Not from the revision after it: etcd has dropped deletions in the very revision that it compacted (etcd#18089).
    let from = format!(r#","start_revision":"{}""#, shared.watched_revision.get());
    let request = format!(r#"{{"create_request":{}}}"#, shared.keys().all().with(&from));
    let (mut line, mut stream) = open(shared, gateway, &request).await?;
    loop {
        gateway.check_origin(&line)?;
        let response: Watch = message::decode_streamed(&line)?;
        if response.compact_revision > 0 {
            tracing::info!(
                event = "etcd_watch_compacted",
                "etcd has compacted changes that this broker has not seen. Reading the metadata again."
            );
            shared.watched_revision.set(PRESENT);
            break;
        }
        if response.canceled {
            return Err(Failure::of_message(&format!("the watch was canceled: {}", response.cancel_reason)));
        }
        deliver(shared, &response);
        let Ok(next) = shared.io.timeout(2 * WATCH_PROBE_AFTER, stream.next_line()).await else { break };
        line = next?;
    }
    Ok(())
}

/// Returns the stream after its first line, with which etcd confirms a watch at once.
async fn open(
    shared: &Shared,
    gateway: &mut Gateway<'_>,
    request: &str,
) -> Result<(BytesMut, Stream), Failure> {
    let timeout = gateway.timeout;
    let opening = async {
        let mut stream = gateway.open("watch", request).await?;
        Ok((stream.next_line().await?, stream))
    };
    shared.io.timeout(timeout, opening).await.map_err(|_elapsed| {
        Failure::Unavailable(format!(
            "no response to a watch in {timeout:?}. A proxy must not buffer etcd's responses"
        ))
    })?
}

fn deliver(shared: &Shared, response: &Watch) {
    let (keys, delivered) = (shared.keys(), shared.watched_revision.get());
    shared.watch_heard_at.set(shared.io.now());
    if delivered == PRESENT {
        shared.watched_revision.set(response.header.revision);
        shared.watches.take().fire_all().for_each(|event| shared.emit(event));
    }
    // The events of one revision are in one response.
    for WatchEvent { kv } in response.events.iter().filter(|event| event.kv.mod_revision > delivered) {
        shared.watched_revision.set(kv.mod_revision);
        let Some(path) = keys.path(&kv.key) else {
            let is_counter = kv.key == keys.write_counter().as_bytes();
            shared.seen.note(kv.mod_revision, if is_counter { kv.version } else { 0 });
            continue;
        };
        shared.seen.note(kv.mod_revision, 0);
        let change = match kv.version {
            0 => Change::Deleted,
            1 => Change::Created,
            _ => Change::Data,
        };
        shared.watches.borrow_mut().fire(&path, change).for_each(|event| shared.emit(event));
    }
}
