//! The task of a session: it finds a member, and uses it until anything fails.
//!
//! All three connections go to one address and end together, because the keep-alives notice a frozen member first.

use std::rc::Rc;
use std::time::Duration;

use thalweg_node_store::{Event, RETRY_BACKOFF, StoreError};
use thalweg_runtime::first_of;

use crate::bounds::{BACKOFF_MAX, OUTAGE_AFTER, REQUEST_TIMEOUT};
use crate::error::Failure;
use crate::gateway::Gateway;
use crate::names::Member;
use crate::shared::Shared;
use crate::{dispatch, lease, search, watch};

/// Runs until the session is closed.
pub(crate) async fn run(shared: Rc<Shared>) {
    let (mut last, mut backoff) = (None, Duration::ZERO);
    loop {
        let member = reconnect(&shared, last.as_ref()).await;
        let connected_at = shared.io.now();
        let Err(failure) = serve(&shared, &member).await else {
            return shared.fail_waiting(StoreError::Closed);
        };
        // The errors inside a stream have not passed the gateway's check.
        let failure = failure.for_login(shared.endpoints.config.login.is_some());
        tracing::warn!(
            event = "etcd_disconnected",
            "Lost the connection to etcd at {}: {failure}. Reconnecting.",
            member.address
        );
        shared.last_failure.replace(Some(format!("{}: {failure}", member.address)));
        // The next connection may succeed, so nothing else would report these.
        if matches!(failure, Failure::Refused(_) | Failure::Stray { .. }) {
            shared.report(&member.address, &failure);
        }
        shared.emit(Event::Disconnected);
        last = Some(member);
        let has_lasted = shared.io.now().since(connected_at) >= shared.renewal_interval().min(BACKOFF_MAX);
        backoff = if has_lasted { RETRY_BACKOFF } else { (2 * backoff).clamp(RETRY_BACKOFF, BACKOFF_MAX) };
        shared.io.sleep(backoff).await;
    }
}

/// Finds a member, and tells the callers if that takes longer than an election in etcd does.
async fn reconnect(shared: &Shared, failed: Option<&Member>) -> Member {
    let mut search = Box::pin(search::await_member(shared, failed));
    let member = match shared.io.timeout(OUTAGE_AFTER, &mut search).await {
        Ok(member) => member,
        Err(_elapsed) => {
            shared.set_down(true);
            search.await
        }
    };
    shared.set_down(false);
    member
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
    let watch = async { changes = watch::run(shared, gateway(shared.slow_timeout())).await.err() };
    first_of(Box::pin(dispatch), first_of(Box::pin(keep_alive), Box::pin(watch))).await;
    calls.or(renewals).or(changes).map_or(Ok(()), Err)
}
