//! Makes rounds over the members, until one can be used.

use std::time::Duration;

use thalweg_node_store::Event;

use crate::bounds::{BACKOFF_MAX, FIRST_CONTACT_TIMEOUT, LOG_REPEAT_INTERVAL, ROUNDS_UNTIL_REPLACED};
use crate::error::Failure;
use crate::names::Member;
use crate::shared::Shared;
use crate::{session, survey};

/// Returns a member at which the session is established. `failed` is the one that was used last.
///
/// A short timeout gets past a silent member within the TTL, and a long one admits a slow etcd.
pub(crate) async fn await_member(shared: &Shared, failed: Option<&Member>) -> Member {
    let (endpoints, mut is_first, mut replaced_rounds) = (&shared.endpoints, failed.is_none(), 0);
    loop {
        for timeout in [shared.renewal_interval().min(FIRST_CONTACT_TIMEOUT), shared.slow_timeout()] {
            let mut failures = Vec::new();
            endpoints.names.iter().for_each(|name| name.refresh());
            if !std::mem::take(&mut is_first)
                && let Err(failure) = endpoints.reload_certificates().await
            {
                shared.log(&endpoints.config, &failure);
            }
            if endpoints.etcd_id.get().is_none()
                && let Some(why) = Box::pin(survey::run(shared, timeout)).await
            {
                shared.emit(Event::Refused(why));
            }
            if endpoints.etcd_id.get().is_some()
                && let Some(member) = try_each(shared, failed, timeout, &mut failures).await
            {
                return member;
            }
            let replacement = replacement(shared, &failures);
            replaced_rounds = if replacement.is_some() { replaced_rounds + 1 } else { 0 };
            if let Some(failure) = replacement.filter(|_| replaced_rounds >= ROUNDS_UNTIL_REPLACED) {
                shared.report(&endpoints.config, &failure);
            }
            if let Some(why) = failures.into_iter().find_map(Failure::into_refusal) {
                shared.emit(Event::Refused(why));
            }
            // At random, so that the clients of a restarted etcd do not all reconnect at once.
            shared.io.sleep(BACKOFF_MAX.mul_f64((shared.io.random() % 1000) as f64 / 1000.0)).await;
        }
    }
}

/// Tries each address once, also one that a lookup finds meanwhile. The one that has failed, and those of strays, come last.
async fn try_each(
    shared: &Shared,
    failed: Option<&Member>,
    timeout: Duration,
    failures: &mut Vec<Failure>,
) -> Option<Member> {
    let (endpoints, mut tried) = (&shared.endpoints, Vec::new());
    loop {
        let known = endpoints.names.iter().enumerate();
        let known = known.flat_map(|(at, name)| name.known().into_iter().map(move |member| (at, member)));
        let next = known.filter(|one| !tried.contains(one)).min_by_key(|(_, member)| {
            let was_stray = endpoints.strays.borrow().contains_key(&member.address);
            (was_stray, Some(member) == failed, shared.io.random())
        });
        let Some((at, member)) = next else { break };
        let Err(failure) = session::establish(shared, &member, timeout, failed.is_some()).await else {
            return Some(member);
        };
        // Once the whole etcd counts as replaced, its members are no strays.
        if !matches!(failure, Failure::Stray { .. }) || shared.refusal.borrow().is_none() {
            shared.report(&member.address, &failure);
        }
        // For good: other writers may take the revision and the counter past their old values.
        if matches!(failure, Failure::Rewound(_)) {
            loop {
                shared.io.sleep(LOG_REPEAT_INTERVAL).await;
                shared.report(&member.address, &failure);
            }
        }
        failures.push(failure);
        tried.push((at, member));
    }
    for name in &endpoints.names {
        name.failure().inspect(|failure| shared.log(&name.host, failure));
    }
    None
}

/// What has taken the place of the session's etcd, if most members now belong to other clusters. The search goes on, because the
/// session's own etcd may return.
fn replacement(shared: &Shared, failures: &[Failure]) -> Option<Failure> {
    let strays = Vec::from_iter(failures.iter().filter_map(|failure| match failure {
        Failure::Stray { found, expected, has_data } => Some((*has_data, *found, *expected)),
        _ => None,
    }));
    let members: usize = shared.endpoints.names.iter().map(|name| name.member_count()).sum();
    let (has_data, found, expected) = strays.iter().max().filter(|_| 2 * strays.len() > members)?;
    let change = format!("its cluster id was {expected:x} and is {found:x}");
    Some(match has_data {
        true => Failure::Rewound(change),
        false => Failure::Foreign(format!(
            "an etcd without this cluster's metadata has taken its place ({change}). Start the previous etcd again, or restore \
             its snapshot"
        )),
    })
}
