//! Why a request to etcd failed, by what the client does next.

use std::io;

use thalweg_security::client::AuthenticationFailure;

use crate::bounds::MESSAGE_CHARS_MAX;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The member is unusable for now. A write may have been applied, or may still be.
    #[error("{0}")]
    Unavailable(String),
    /// The login or the permissions are wrong.
    #[error("{0}")]
    Refused(String),
    /// The store does not hold this cluster's current data.
    #[error("{0}")]
    Foreign(String),
    #[error(
        "etcd has gone back in time ({0}), so it was restored from a snapshot. This broker writes nothing to it, and goes on \
         serving. Stop all brokers, and then start them again"
    )]
    Rewound(String),
    /// The request was not executed, and needs a new login.
    #[error("etcd does not accept the token of etcd.username: {0}")]
    Token(String),
    /// The request exceeds a limit, and was not executed.
    #[error("{0}")]
    TooLarge(String),
    /// The request was executed.
    #[error("{0}")]
    ResponseTooLarge(String),
    /// The write that crosses the quota gets this error although it is applied.
    #[error(
        "etcdserver: mvcc: database space exceeded (NOSPACE). No leader can be elected and no broker can start. Run etcdctl \
         compact, etcdctl defrag and etcdctl alarm disarm, and start etcd with --auto-compaction-retention=1h"
    )]
    NoSpace,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        // In TLS 1.3, the refusal of a client certificate arrives after the handshake. The advice is worded for brokers.
        let why = AuthenticationFailure::explained(error).to_string();
        let why = why.replace("the broker", "etcd").replace(" ssl.", " etcd.ssl.");
        Failure::Unavailable(why.replace("security.protocol", "http:// in etcd.endpoints"))
    }
}

impl Failure {
    pub(crate) fn malformed(what: impl std::fmt::Display) -> Failure {
        let what = printable(&what.to_string());
        Failure::Unavailable(format!("the response is not one of etcd's JSON gateway ({what})"))
    }

    /// The next connection finds out whether the session has expired, or the store is another one.
    pub(crate) fn session_lost() -> Failure {
        Failure::Unavailable("the session's lease or key is gone".to_owned())
    }

    /// Classifies an error by its message: its gRPC code is ambiguous, and differs between versions.
    pub(crate) fn of_message(message: &str) -> Failure {
        let has = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
        let message = printable(message);
        let refusals = [
            ("authentication failed", "Check etcd.username and etcd.password"),
            ("user name is empty", "Set etcd.username and etcd.password"),
            (
                "authentication is not enabled",
                "Run etcdctl auth enable, or remove etcd.username and etcd.password",
            ),
            (
                "permission denied",
                "Check etcd.prefix, and that etcd.username may read and write the keys below it",
            ),
            (
                "CommonName",
                "etcd has users, so the certificate in etcd.ssl.keystore.location must have no common name",
            ),
        ];
        match refusals.iter().find(|(part, _)| has(&[part])) {
            Some((_, fix)) => Failure::Refused(format!("{message}. {fix}")),
            None if has(&["invalid auth token", "auth store is old", "revision in header is old"]) => {
                Failure::Token(message)
            }
            None if has(&["database space exceeded"]) => Failure::NoSpace,
            // Only the limit, that of the gateway's gRPC client, tells this error from that of a request.
            None if has(&["vs. 4194304)"]) => Failure::ResponseTooLarge(message),
            None if has(&["request is too large", "too many operations", "larger than max"]) => {
                Failure::TooLarge(message)
            }
            None => Failure::Unavailable(message),
        }
    }

    /// The event code of the log line that reports this failure.
    pub(crate) fn event(&self) -> &'static str {
        match self {
            Failure::Unavailable(_) | Failure::TooLarge(_) | Failure::ResponseTooLarge(_) => {
                "etcd_unreachable"
            }
            Failure::Refused(_) | Failure::Token(_) => "etcd_login_refused",
            Failure::Foreign(_) => "etcd_server_refused",
            Failure::Rewound(_) => "etcd_restored",
            Failure::NoSpace => "etcd_quota_exceeded",
        }
    }
}

/// A server's text, fit for one log line.
fn printable(text: &str) -> String {
    text.trim().chars().take(MESSAGE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
