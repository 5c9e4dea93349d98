//! Why a measurement has no result, and whether a retry can help.

use std::io;
use std::time::Duration;

use serde_json::Value;

use crate::audit::Audit;
use crate::budget::ALMOST_FULL;
use crate::interrupts::Interrupts;
use crate::wire::error;

/// Parts of the errors that the same command would meet again.
const PERMANENT_ERRORS: [&str; 11] = [
    ALMOST_FULL,
    "--max-bytes",
    "no such process",
    "INVALID_CONFIG",
    "INVALID_PARTITIONS",
    "INVALID_RECORD (",
    "INVALID_REPLICATION_FACTOR",
    "POLICY_VIOLATION",
    "_AUTHORIZATION_FAILED",
    "_TOO_LARGE",
    "UNSUPPORTED_",
];
/// The errors with which a healthy broker responds to more load than it can take.
const OVERLOAD_ERRORS: [i16; 3] =
    [error::REQUEST_TIMED_OUT, error::NOT_ENOUGH_REPLICAS, error::NOT_ENOUGH_REPLICAS_AFTER_APPEND];

/// Why a step of a sweep ended early.
#[derive(Debug)]
pub enum Stop {
    Interrupted,
    Failed(Failure),
}

impl Stop {
    /// Sleeps, unless the user asks to stop.
    pub fn pause(interrupts: &Interrupts, time: Duration) -> Result<(), Stop> {
        if interrupts.wait(time)? { Err(Stop::Interrupted) } else { Ok(()) }
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Stop::Failed(failure)
    }
}

impl From<String> for Stop {
    fn from(reason: String) -> Self {
        Stop::Failed(Failure::new(reason))
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        error.to_string().into()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The same command would fail again.
    Permanent,
    /// The broker did not keep up with the load.
    Overload,
    Other,
}

#[derive(Debug, Clone)]
pub struct Failure {
    /// The message for the user, with the cause first.
    pub reason: String,
    pub kind: Kind,
    /// The figures of a run that failed after it had measured.
    pub document: Option<Box<Value>>,
}

impl Failure {
    pub fn new(reason: String) -> Self {
        Self { reason, kind: Kind::Other, document: None }
    }

    pub fn permanent(reason: String) -> Self {
        Self { reason, kind: Kind::Permanent, document: None }
    }

    /// The failure of a `run`, from its result if it wrote one. `last_words` is its last error message.
    pub fn of_run(document: Option<Value>, last_words: &str) -> Self {
        let result = document.as_ref().map_or(&Value::Null, |document| &document["result"]);
        let causes: Vec<&str> =
            result["failures"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let mut reason = if causes.is_empty() { last_words.to_string() } else { causes.join("; ") };
        let lacks_replicas = reason.contains("NOT_ENOUGH_REPLICAS") && result["acked_records"] == 0;
        if lacks_replicas {
            reason += ". Raise --replication-factor, or add --topic-config min.insync.replicas=1";
        }
        let kind = if lacks_replicas || PERMANENT_ERRORS.iter().any(|name| reason.contains(name)) {
            Kind::Permanent
        } else if is_overload(result) {
            Kind::Overload
        } else {
            Kind::Other
        };
        Self { reason, kind, document: document.map(Box::new) }
    }

    pub fn is_of_disk(&self) -> bool {
        [ALMOST_FULL, "KAFKA_STORAGE_ERROR"].iter().any(|cause| self.reason.contains(cause))
    }

    /// Puts the underlying cause before the symptoms that the run saw.
    pub fn caused_by(self, cause: &str, kind: Kind) -> Self {
        Self { reason: format!("{cause}. The run: {}", self.reason), kind, ..self }
    }
}

/// Whether a failed run shows a backlog or timeouts, and no other error.
fn is_overload(result: &Value) -> bool {
    let codes = |field: &str| result[field].as_object().into_iter().flat_map(|errors| errors.keys());
    let is_overload_code = |code: &String| code.parse().is_ok_and(|code| OVERLOAD_ERRORS.contains(&code));
    let backlog = ["unsent_records", "censored_records", "unread_consumers"];
    let has_backlog = backlog.iter().any(|field| result[field].as_u64().is_some_and(|count| count > 0));
    !has_proven_fault(result)
        && codes("produce_errors").chain(codes("fetch_errors")).all(is_overload_code)
        && (has_backlog || codes("produce_errors").next().is_some())
}

/// A failed verification must never pass for a rate that was merely too high. But it counts the records that
/// lagging consumers did not reach as lost, which proves nothing.
fn has_proven_fault(result: &Value) -> bool {
    let is_unread = result["unread_consumers"].as_u64().is_some_and(|count| count > 0);
    let unproven = |audit: &Audit| if is_unread { audit.lost + audit.split_transactions } else { 0 };
    let audit = serde_json::from_value::<Option<Audit>>(result["audit"].clone());
    audit.map_or(true, |audit| audit.is_some_and(|audit| audit.faults() > unproven(&audit)))
}

/// Whether two reasons differ only in words with digits, such as counts, ports and the names of topics.
pub fn is_same_reason(one: &str, other: &str) -> bool {
    let is_fixed = |word: &&str| !word.contains(|letter: char| letter.is_ascii_digit());
    one.split_whitespace().filter(is_fixed).eq(other.split_whitespace().filter(is_fixed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn failure(result: Value) -> Failure {
        Failure::of_run(Some(json!({ "result": result })), "last words")
    }

    #[test]
    fn the_causes_in_the_result_come_before_anything_that_the_run_printed() {
        let failed = failure(json!({ "failures": ["first", "second"], "warnings": ["CPU"] }));
        assert_eq!((failed.reason.as_str(), failed.kind), ("first; second", Kind::Other));
        assert_eq!(Failure::of_run(None, "create topic t: INVALID_CONFIG (40)").kind, Kind::Permanent);
    }

    #[test]
    fn missing_replicas_are_permanent_only_if_nothing_was_acknowledged() {
        let with = |acked: u64| {
            failure(
                json!({ "failures": ["NOT_ENOUGH_REPLICAS"], "produce_errors": { "19": 5 }, "acked_records": acked }),
            )
        };
        assert!(with(0).kind == Kind::Permanent && with(0).reason.contains("--replication-factor"));
        assert_eq!(with(100).kind, Kind::Overload);
    }

    #[test]
    fn a_backlog_is_overload_unless_the_run_has_another_error() {
        assert_eq!(failure(json!({ "censored_records": 5 })).kind, Kind::Overload);
        assert_eq!(
            failure(json!({ "censored_records": 5, "produce_errors": { "56": 1 } })).kind,
            Kind::Other
        );
    }

    #[test]
    fn a_verified_run_is_overloaded_unless_it_proves_a_fault() {
        let kind = |unread: u64, lost, duplicated| {
            let audit = Audit { lost, duplicated, ..Audit::default() };
            failure(json!({ "censored_records": 5, "unread_consumers": unread, "audit": audit })).kind
        };
        assert_eq!([kind(0, 0, 0), kind(1, 9, 0)], [Kind::Overload; 2]);
        assert_eq!([kind(0, 9, 0), kind(1, 9, 1)], [Kind::Other; 2]);
    }
}
