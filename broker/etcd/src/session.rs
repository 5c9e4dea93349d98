//! Begins or continues a session at a member, if that has this cluster's current data.

use std::time::Duration;

use thalweg_node_store::{Credentials, Event, StoreError};

use crate::bounds::{BACKOFF_MAX, REQUEST_TIMEOUT};
use crate::error::Failure;
use crate::gateway::Gateway;
use crate::key::decode_node;
use crate::message::Span;
use crate::names::Member;
use crate::shared::Shared;
use crate::{gauge, lease, read};

/// Continues the session at this member, or begins a new one.
pub(crate) async fn establish(
    shared: &Shared,
    member: &Member,
    timeout: Duration,
    has_connected: bool,
) -> Result<(), Failure> {
    let gateway = &mut Gateway::new(&shared.endpoints, member, timeout);
    // A token names a Raft index, and an emptied or restored etcd waits for that index instead of refusing the token.
    gateway.log_in().await?;
    let session_version = match verify(shared, gateway).await {
        // A member that was paused may serve one stale read (etcd#20418).
        Err(Failure::Rewound(_)) => {
            shared.io.sleep(BACKOFF_MAX).await;
            verify(shared, gateway).await?
        }
        verified => verified?,
    };
    shared.refusal.take();
    if shared.is_read_only {
        shared.emit(Event::Connected { credentials: Credentials::default(), is_new: true });
        return Ok(());
    }
    let is_new = session_version == 0 || !lease::renew(shared, gateway).await?;
    if is_new {
        // Until etcd has revoked an expired lease, its session's writes can still be applied.
        if session_version != 0 {
            lease::revoke(shared, gateway).await?;
        }
        expire(shared, has_connected);
        // Without a lease there is no hurry, and these writes wait for etcd's disks.
        gateway.timeout = REQUEST_TIMEOUT;
        lease::grant(shared, gateway).await?;
    } else if !shared.is_write_in_doubt.get() || session_version < shared.session_version.get() {
        // It is lower after a restore that has lost nothing but a fence.
        shared.session_version.set(session_version);
    }
    if shared.endpoints.is_login_unused() {
        tracing::warn!(
            event = "etcd_login_unused",
            "etcd.username is set, but etcd has not enabled authentication, so anyone who reaches it can change the metadata. This \
             broker logs in as soon as etcd requires it. Run etcdctl auth enable once all brokers have the login."
        );
    }
    let (address, lease, ttl) = (member.address, shared.lease(), shared.negotiated_timeout.get());
    tracing::info!("Session establishment complete on etcd at {address}: lease {lease:x}, TTL {ttl:?}");
    shared.emit(Event::Connected { credentials: shared.credentials.borrow().clone(), is_new });
    Ok(())
}

/// Checks that the member has this cluster's data, and nothing older than this process has seen. Returns the version of the
/// session key, which is 0 if that is gone.
async fn verify(shared: &Shared, gateway: &mut Gateway<'_>) -> Result<i64, Failure> {
    let (keys, requirement) = (shared.keys(), shared.requirement.borrow().clone());
    let required = requirement.iter().map(|requirement| keys.node(&requirement.path));
    let wanted = [keys.session(shared.lease()), keys.write_counter()].into_iter().chain(required);
    let mut found =
        read::ranges(gateway, &wanted.map(|key| Span::one(&key).with("")).collect::<Vec<_>>()).await?;
    if let Some(requirement) = requirement {
        let data = found[2].kvs.pop().map(|node| decode_node(node).0);
        (requirement.check)(data.as_deref()).map_err(Failure::Foreign)?;
    }
    let (revision, writes) = (found[1].header.revision, found[1].version());
    if let Some(what) = shared.seen.rewound(revision, writes) {
        return Err(Failure::Rewound(what));
    }
    gauge::verify(shared, gateway, revision).await?;
    shared.seen.note(revision, writes);
    Ok(found[0].version())
}

fn expire(shared: &Shared, has_connected: bool) {
    let lease = shared.credentials.take().id;
    if lease == 0 {
        return;
    }
    // Otherwise it is the lease of this broker's previous run, which a clean shutdown has revoked.
    if has_connected {
        tracing::warn!(
            event = "etcd_lease_expired",
            "The etcd lease {lease:x} has expired. Creating a new session."
        );
    }
    shared.watches.take();
    shared.fail_waiting(StoreError::SessionExpired);
    shared.emit(Event::Expired);
}
