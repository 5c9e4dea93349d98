//! Measures etcd's revision minus its Raft index, which shows a restore also to a client that has missed all that was lost.
//!
//! Each revision takes a Raft entry, so the difference never rises. A restore keeps the revision and begins a new Raft log.

use std::ops::RangeInclusive;

use crate::error::Failure;
use crate::gateway::Gateway;
use crate::message::{self, Span};
use crate::read;
use crate::shared::Shared;

/// The two numbers cannot be read together, so the result is a range. None if this user may not ask for the index.
pub(crate) async fn measure(
    shared: &Shared,
    gateway: &mut Gateway<'_>,
) -> Result<Option<RangeInclusive<i64>>, Failure> {
    let Some(before) = raft_index(gateway, 0).await? else { return Ok(None) };
    let revision =
        read::range(gateway, &Span::one(&shared.keys().write_counter()).with("")).await?.header.revision;
    let Some(after) = raft_index(gateway, revision).await? else { return Ok(None) };
    let gauge = revision.saturating_sub(after.max(before))..=revision.saturating_sub(before);
    shared.seen.gauge.get_or_init(|| *gauge.end());
    Ok(Some(gauge))
}

/// Fails if the gauge has risen since this process has first measured it. `revision` has just been read.
pub(crate) async fn verify(shared: &Shared, gateway: &mut Gateway<'_>, revision: i64) -> Result<(), Failure> {
    let Some(&first) = shared.seen.gauge.get() else { return Ok(()) };
    match raft_index(gateway, revision).await? {
        Some(index) if revision.saturating_sub(index) > first => {
            Err(Failure::Rewound(format!("its Raft index is only {index} at revision {revision}")))
        }
        _ => Ok(()),
    }
}

/// The committed Raft index of a member that has reached `revision`. None if this user may not ask for it.
async fn raft_index(gateway: &mut Gateway<'_>, revision: i64) -> Result<Option<i64>, Failure> {
    let status: serde_json::Value = match gateway.call("maintenance/status", "{}").await {
        Err(Failure::Refused(_)) => return Ok(None),
        response => message::decode(&response?)?,
    };
    let number = |field: &serde_json::Value| field.as_str()?.parse::<i64>().ok();
    match number(&status["header"]["revision"]).zip(number(&status["raftIndex"])) {
        Some((reached, index)) if reached >= revision => Ok(Some(index)),
        Some(_) => Err(Failure::Unavailable("a proxy has asked a member that lags".to_owned())),
        None => Err(Failure::malformed("a status lacks its Raft index")),
    }
}
