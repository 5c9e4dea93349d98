//! Logs denied operations in the format of Kafka's `kafka.authorizer.logger`. Each kind of denial is logged at most
//! once a minute, with the number of suppressed lines.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::acl::{Operation, Requester, ResourceKind};

use crate::bounds::{LOG_REPEAT_INTERVAL, LOGGED_BYTES_MAX};

/// Per kind of denial: when it was last logged, and the number suppressed since. Clients cannot increase the number of
/// kinds.
static LOGGED: Mutex<Option<HashMap<Kind, (Monotonic, u32)>>> = Mutex::new(None);

type Kind = (&'static str, Operation, ResourceKind);

/// Logs the denial of a request that was received at `now`.
pub(super) fn log(
    api: &'static str,
    who: &Requester,
    (operation, kind, name): (Operation, ResourceKind, &str),
    now: Monotonic,
) {
    let Some(more) = due((api, operation, kind), now) else { return };
    let name: String = name.chars().take(LOGGED_BYTES_MAX).collect();
    let others = if more > 0 { format!(" ({more} similar messages suppressed)") } else { String::new() };
    tracing::info!(
        "Principal = {} is Denied Operation = {} from host = {} on resource = {}:LITERAL:{} for request = {api}{others}",
        who.principal,
        operation.name(),
        who.host,
        kind.name(),
        name.escape_debug(),
    );
}

/// If this kind is due to be logged, the number of lines suppressed since the last one.
fn due(kind: Kind, now: Monotonic) -> Option<u32> {
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    match logged.get_or_insert_default().get_mut(&kind) {
        Some((at, suppressed)) if now.since(*at) < LOG_REPEAT_INTERVAL => {
            *suppressed = suppressed.saturating_add(1);
            None
        }
        Some((at, suppressed)) => {
            *at = now;
            Some(std::mem::take(suppressed))
        }
        None => {
            logged.get_or_insert_default().insert(kind, (now, 0));
            Some(0)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_a_minute_for_each_kind() {
        let due = |api, second: u64| {
            due((api, Operation::Alter, ResourceKind::User), Monotonic(second * 1_000_000_000))
        };
        assert_eq!([0, 1, 59, 60].map(|second| due("one", second)), [Some(0), None, None, Some(2)]);
        assert_eq!(due("other", 60), Some(0));
    }
}
