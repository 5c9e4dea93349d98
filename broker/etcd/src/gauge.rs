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
    let (_, before) = match status(gateway).await {
        Err(Failure::Refused(_)) => return Ok(None),
        status => status?,
    };
    let revision =
        read::range(gateway, &Span::one(&shared.keys().write_counter()).with("")).await?.header.revision;
    let (reached, after) = status(gateway).await?;
    if reached < revision {
        return Err(Failure::Unavailable("a proxy has asked a member that lags".to_owned()));
    }
    Ok(Some(revision.saturating_sub(after.max(before))..=revision.saturating_sub(before)))
}

/// A member's revision, and its committed Raft index.
async fn status(gateway: &mut Gateway<'_>) -> Result<(i64, i64), Failure> {
    let status: serde_json::Value = message::decode(&gateway.call("maintenance/status", "{}").await?)?;
    let number = |field: &serde_json::Value| field.as_str()?.parse().ok();
    number(&status["header"]["revision"])
        .zip(number(&status["raftIndex"]))
        .ok_or_else(|| Failure::malformed("a status lacks its Raft index"))
}
