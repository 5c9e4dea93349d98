//! Sends the queued calls in their order, with one request in flight: etcd may reorder concurrent ones.
//!
//! To its callers a full database is an outage. Their calls wait, and the lease stays alive.

use crate::bounds::{BACKOFF_MAX, TXN_OPS_MAX, WATCH_PROBE_AFTER};
use crate::error::Failure;
use crate::gateway::Gateway;
use crate::message::{KEYS_ONLY, Span};
use crate::shared::{Call, Closing, Read, Shared};
use crate::watches::Aspect;
use crate::{gauge, lease, read, write};

/// Runs until the session is closed.
pub(crate) async fn run(shared: &Shared, mut gateway: Gateway<'_>) -> Result<(), Failure> {
    while !shared.closed.get() {
        match send_next(shared, &mut gateway).await {
            Err(Failure::NoSpace) => {
                shared.report(&shared.endpoints.config, &Failure::NoSpace);
                shared.set_down(true);
                if let Some(response) = take_close(shared) {
                    return close(shared, &mut gateway, response).await;
                }
                shared.io.sleep(BACKOFF_MAX).await;
            }
            outcome => {
                outcome?;
                shared.set_down(false);
            }
        }
    }
    Ok(())
}

async fn send_next(shared: &Shared, gateway: &mut Gateway<'_>) -> Result<(), Failure> {
    if shared.is_write_in_doubt.get() {
        return lease::fence_late_writes(shared, gateway).await;
    }
    // The gateway cannot ask a watch for its progress, so a write shows that the watches of all brokers work.
    if shared.io.now().since(shared.watch_heard_at.get()) >= WATCH_PROBE_AFTER
        && !shared.watches.borrow().is_empty()
    {
        shared.watch_heard_at.set(shared.io.now());
        return write::multi(shared, gateway, &[]).await.map(drop);
    }
    if shared.is_lag_check_due() {
        return check_lag(shared, gateway).await;
    }
    let (call_added, call) = (shared.call_added.notified(), shared.waiting.borrow_mut().pop_front());
    match call {
        Some(Call::Read(first)) => read::nodes(shared, gateway, with_following_reads(shared, first)).await?,
        Some(Call::Gauge(response)) => response.send(Ok(gauge::measure(shared, gateway).await?)),
        Some(Call::Write(ops, response)) => response.send(write::multi(shared, gateway, &ops).await?),
        Some(Call::Close(response)) => close(shared, gateway, response).await?,
        // An idle connection reads the session key, so that no proxy or firewall drops it.
        None => {
            if shared.io.timeout(WATCH_PROBE_AFTER / 3, call_added).await.is_err() {
                read::nodes(shared, gateway, Vec::new()).await?;
            }
        }
    }
    Ok(())
}

async fn close(shared: &Shared, gateway: &mut Gateway<'_>, response: Closing) -> Result<(), Failure> {
    if !shared.is_read_only {
        lease::revoke(shared, gateway).await?;
    }
    shared.closed.set(true);
    response.send(Ok(()));
    Ok(())
}

/// Takes a close from anywhere in the queue. It needs no space, and fences late writes too.
fn take_close(shared: &Shared) -> Option<Closing> {
    let mut waiting = shared.waiting.borrow_mut();
    let at = waiting.iter().position(|call| matches!(call, Call::Close(_)))?;
    let Call::Close(response) = waiting.remove(at)? else { return None };
    Some(response)
}

/// Takes as many reads from the queue's front as fit into a transaction, beside the session key.
fn with_following_reads(shared: &Shared, first: Read) -> Vec<Read> {
    let ranges_of = |read: &Read| 1 + usize::from(read.aspect == Aspect::Children);
    let (mut ranges, mut reads, mut waiting) = (ranges_of(&first), vec![first], shared.waiting.borrow_mut());
    while let Some(call) = waiting.pop_front() {
        match call {
            Call::Read(read) if ranges + ranges_of(&read) < TXN_OPS_MAX => {
                ranges += ranges_of(&read);
                reads.push(read);
            }
            other => {
                waiting.push_front(other);
                break;
            }
        }
    }
    reads
}

/// Finds out whether the watch [owes changes](crate::lag).
async fn check_lag(shared: &Shared, gateway: &mut Gateway<'_>) -> Result<(), Failure> {
    let keys = shared.keys();
    let requests = [Span::one(&keys.write_counter()), keys.sessions()].map(|span| span.with(KEYS_ONLY));
    // This connection may be on the member that hangs, too.
    let usual = std::mem::replace(&mut gateway.timeout, shared.slow_timeout());
    let found = read::ranges(gateway, &requests).await;
    gateway.timeout = usual;
    let mut found = found?;
    shared.lag.note_keys(found.remove(0), found.remove(0));
    Ok(())
}
