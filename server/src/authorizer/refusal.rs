//! Refusals in the log, as Kafka's `kafka.authorizer.logger` has them, at a bounded rate: a line at once, and of its kind no other for
//! a minute, which then says how many there were.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use thalweg_engine::io::Monotonic;
use thalweg_metadata::acl::{Operation, ResourceKind, Who};

use crate::bounds::{LOG_REPEAT_INTERVAL, LOGGED_BYTES_MAX};

/// By what was asked for: when it last had its line, and how many had none since. There are few kinds, whatever clients ask.
static LOGGED: Mutex<Option<HashMap<Kind, (Monotonic, u32)>>> = Mutex::new(None);

type Kind = (&'static str, Operation, ResourceKind);

/// Tells operators of a refusal to a request that was received at `now`.
pub fn log(
    api: &'static str,
    who: &Who,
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

/// Whether a kind gets a line now: the number of those before it that had none.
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
