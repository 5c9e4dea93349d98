//! A session's lease and its key.

use std::convert::Infallible;
use std::time::Duration;

use thalweg_node_store::Credentials;

use crate::error::Failure;
use crate::gateway::Gateway;
use crate::message::{self, KEEP_LEASE, Lease, Span, Txn, with_lease};
use crate::shared::Shared;

/// Begins a session. After a failure, the lease that may exist expires unused.
pub(crate) async fn grant(shared: &Shared, gateway: &mut Gateway<'_>) -> Result<(), Failure> {
    let (sent_at, ttl) = (shared.io.now(), shared.endpoints.config.session_timeout.as_secs());
    let lease: Lease =
        message::decode(&gateway.call("lease/grant", &format!(r#"{{"TTL":"{ttl}"}}"#)).await?)?;
    let ttl = u32::try_from(lease.ttl)
        .ok()
        .filter(|ttl| *ttl > 0)
        .ok_or_else(|| Failure::malformed("a lease has no TTL"))?;
    let put = message::put(&shared.keys().session(lease.id), b"", &with_lease(lease.id));
    let created: Txn = message::decode(&gateway.call("kv/txn", &message::txn(&[], &[put], &[])).await?)?;
    shared.credentials.replace(Credentials { id: lease.id, password: Vec::new() });
    shared.negotiated_timeout.set(Duration::from_secs(ttl.into()));
    shared.renewed_at.set(sent_at);
    shared.session_version.set(1);
    shared.is_write_in_doubt.set(false);
    shared.watched_revision.set(created.header.revision);
    shared.seen.note(created.header.revision, 0);
    Ok(())
}

/// Restarts the lease's TTL. Returns false if it has expired, which etcd reports as a success without a TTL.
pub(crate) async fn renew(shared: &Shared, gateway: &mut Gateway<'_>) -> Result<bool, Failure> {
    let sent_at = shared.io.now();
    let body = gateway.call("lease/keepalive", &request(shared)).await?;
    let first_line = body[..].split(|byte| *byte == b'\n').next().unwrap_or_default();
    let lease: Lease = message::decode_streamed(first_line)?;
    shared.lag.note_revision(lease.header.revision);
    let is_alive = lease.ttl > 0;
    if is_alive {
        shared.renewed_at.set(sent_at);
    }
    Ok(is_alive)
}

/// Renews the lease on a connection of its own, so that no slow request delays that.
pub(crate) async fn keep_alive(shared: &Shared, mut gateway: Gateway<'_>) -> Result<Infallible, Failure> {
    loop {
        // Leaving a member that is merely slow would fail the call in flight each time.
        let last_round_trip = shared.io.now().since(shared.renewed_at.get());
        gateway.timeout =
            (2 * last_round_trip).clamp(shared.renewal_interval(), 2 * shared.renewal_interval());
        shared.io.sleep_until(shared.renewed_at.get().after(shared.renewal_interval())).await;
        if !renew(shared, &mut gateway).await? {
            return Err(Failure::session_lost());
        }
        if shared.is_lag_check_due() {
            shared.call_added.notify_all();
        }
    }
}

/// Raises the session key's version, so that no write that was sent before can still be applied.
pub(crate) async fn fence_late_writes(shared: &Shared, gateway: &mut Gateway<'_>) -> Result<(), Failure> {
    let (key, version) = (shared.keys().session(shared.lease()), shared.session_version.get());
    let (span, put) = (Span::one(&key), message::put(&key, b"", KEEP_LEASE));
    let txn = message::txn(&[span.compare(Some(version))], &[put], &[message::range(&span.with(""))]);
    let response: Txn = message::decode(&gateway.call("kv/txn", &txn).await?)?;
    // An earlier attempt may have raised it.
    let raised = if response.succeeded { version + 1 } else { response.into_ranges(1)?[0].version() };
    if raised <= version {
        return Err(Failure::session_lost());
    }
    shared.session_version.set(raised);
    shared.is_write_in_doubt.set(false);
    Ok(())
}

/// Ends the session, which deletes its keys.
pub(crate) async fn revoke(shared: &Shared, gateway: &mut Gateway<'_>) -> Result<(), Failure> {
    match gateway.call("lease/revoke", &request(shared)).await {
        Err(Failure::Unavailable(why)) if why.contains("lease not found") => Ok(()),
        outcome => outcome.map(drop),
    }
}

fn request(shared: &Shared) -> String {
    format!(r#"{{"ID":"{}"}}"#, shared.lease())
}
