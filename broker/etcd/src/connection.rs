//! The task of a session: it finds a member, checks that it has this cluster's current data, and uses it until anything fails.
//!
//! All three connections go to one member and end together, because only the keep-alives notice a frozen member.

use std::rc::Rc;
use std::time::Duration;

use thalweg_node_store::{Credentials, Event, RETRY_BACKOFF, StoreError};
use thalweg_runtime::first_of;

use crate::bounds::{BACKOFF_MAX, FIRST_CONTACT_TIMEOUT, LOG_REPEAT_INTERVAL, REQUEST_TIMEOUT};
use crate::error::Failure;
use crate::gateway::{Gateway, Member};
use crate::key::decode_node;
use crate::message::Span;
use crate::shared::Shared;
use crate::{dispatch, gauge, lease, read, watch};

/// Runs until the session is closed.
pub(crate) async fn run(shared: Rc<Shared>) {
    let (mut last, mut backoff) = (None, Duration::ZERO);
    loop {
        let member = await_member(&shared, last.as_ref()).await;
        let connected_at = shared.io.now();
        let Err(failure) = serve(&shared, &member).await else {
            return shared.fail_waiting(StoreError::Closed);
        };
        tracing::warn!(
            event = "etcd_disconnected",
            "Lost the connection to etcd at {}: {failure}. Reconnecting.",
            member.address
        );
        shared.last_failure.replace(Some(format!("{}: {failure}", member.address)));
        // A user who may still read gets a connection again, so nothing else would report this.
        if matches!(failure, Failure::Refused(_)) {
            shared.report(&member.address, &failure);
        }
        shared.emit(Event::Disconnected);
        last = Some(member);
        let has_lasted = shared.io.now().since(connected_at) >= shared.renewal_interval().min(BACKOFF_MAX);
        backoff = if has_lasted { RETRY_BACKOFF } else { (2 * backoff).clamp(RETRY_BACKOFF, BACKOFF_MAX) };
        shared.io.sleep(backoff).await;
    }
}

/// Makes rounds over the members. A short timeout gets past a silent one within the TTL, and a long one admits a slow etcd.
async fn await_member(shared: &Shared, failed: Option<&Member>) -> Member {
    loop {
        for timeout in [shared.renewal_interval().min(FIRST_CONTACT_TIMEOUT), 2 * shared.renewal_interval()] {
            if let Some(member) = find_member(shared, failed, timeout.min(REQUEST_TIMEOUT)).await {
                return member;
            }
            // At random, so that the clients of a restarted etcd do not all reconnect at once.
            shared.io.sleep(BACKOFF_MAX.mul_f64((shared.io.random() % 1000) as f64 / 1000.0)).await;
        }
    }
}

/// Tries each member once, and the one that has failed last.
async fn find_member(shared: &Shared, failed: Option<&Member>, timeout: Duration) -> Option<Member> {
    let members = shared.endpoints.members().await;
    let mut members = members.inspect_err(|failure| shared.report(&shared.endpoints.config, failure)).ok()?;
    members.sort_by_cached_key(|member| (Some(member) == failed, shared.io.random()));
    let mut refused = None;
    for member in members {
        let Err(failure) = establish(shared, &member, timeout, failed.is_some()).await else {
            return Some(member);
        };
        shared.report(&member.address, &failure);
        match failure {
            Failure::Refused(why) => refused = Some(why),
            // For good: other writers may take the revision and the counter past their old values.
            Failure::Rewound(_) => loop {
                shared.io.sleep(LOG_REPEAT_INTERVAL).await;
                shared.report(&member.address, &failure);
            },
            _ => {}
        }
    }
    shared.emit(Event::Refused(refused?));
    None
}

/// Continues the session at this member, or begins a new one.
async fn establish(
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

/// Runs the three connections until one fails, or the session is closed.
async fn serve(shared: &Shared, member: &Member) -> Result<(), Failure> {
    let gateway = |timeout| Gateway::new(&shared.endpoints, member, timeout);
    if shared.is_read_only {
        return Box::pin(dispatch::run(shared, gateway(REQUEST_TIMEOUT))).await;
    }
    let (mut calls, mut renewals, mut changes) = (None, None, None);
    let dispatch = async { calls = dispatch::run(shared, gateway(REQUEST_TIMEOUT)).await.err() };
    let keep_alive =
        async { renewals = lease::keep_alive(shared, gateway(shared.renewal_interval())).await.err() };
    let watch = async { changes = watch::run(shared, gateway(REQUEST_TIMEOUT)).await.err() };
    first_of(Box::pin(dispatch), first_of(Box::pin(keep_alive), Box::pin(watch))).await;
    calls.or(renewals).or(changes).map_or(Ok(()), Err)
}
