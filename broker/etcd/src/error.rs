//! Why a request to etcd failed, by what the client does next.

use std::io;

use thalweg_security::client::AuthenticationFailure;

use crate::bounds::MESSAGE_CHARS_MAX;

/// etcd's error for a request without a token.
const NO_USER: &str = "user name is empty";

const CHECK_PERMISSIONS: &str =
    "Check etcd.prefix, and that etcd.username may read and write the keys below it";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The member is unusable for now. A write may have been applied, or may still be.
    #[error("{0}")]
    Unavailable(String),
    /// As `Unavailable`, with a known cause whose fix the text names.
    #[error("{0}")]
    Unusable(String),
    /// The member belongs to another etcd cluster. A write may have been applied there.
    #[error(
        "it is a stray member: its etcd cluster id is {found:x} instead of {expected:x}. This broker does not use it. If the \
         other members are healthy, stop this one and replace it as in docs/etcd.md, or remove it from etcd.endpoints"
    )]
    Stray { found: u64, expected: u64, has_data: bool },
    /// A start cannot tell which etcd cluster is the right one.
    #[error("{0}")]
    Ambiguous(String),
    #[error(
        "the key store or trust store (etcd.ssl.*) cannot be read again, so the previous certificates stay in use: {0}"
    )]
    KeyStore(String),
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
        let why = why.replace("a key store with one", "a key store with one, or renew the certificate in it");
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

    /// Whether the request was not executed, and may succeed after a login.
    pub(crate) fn needs_login(&self) -> bool {
        matches!(self, Failure::Token(_)) || matches!(self, Failure::Refused(why) if why.contains(NO_USER))
    }

    pub(crate) fn into_refusal(self) -> Option<String> {
        if let Failure::Refused(why) = self { Some(why) } else { None }
    }

    /// Corrects the advice for a broker without a login. With client certificates, etcd takes the common name of its own gateway's
    /// certificate for the user, and so reports a missing permission instead of a missing user.
    pub(crate) fn for_login(self, has_login: bool) -> Failure {
        match self {
            Failure::Refused(why) if !has_login => Failure::Refused(
                why.replace(CHECK_PERMISSIONS, "etcd requires a login. Set etcd.username and etcd.password"),
            ),
            other => other,
        }
    }

    /// Explains a new connection that brought no HTTP response. A port that expects TLS, or serves only gRPC, just closes it.
    pub(crate) fn of_first_request(self, has_tls: bool) -> Failure {
        let Failure::Unavailable(why) = self else { return self };
        let scheme = if has_tls { "" } else { " If etcd uses TLS, etcd.endpoints needs https://." };
        Failure::Unavailable(format!(
            "{why}.{scheme} If etcd has --listen-client-http-urls, etcd.endpoints needs those URLs, because the ones that etcdctl \
             uses then serve only gRPC"
        ))
    }

    /// Explains an error that is the gateway's own. It connects to its member as a client, with the member's certificate
    /// (etcd#9785), so etcdctl works all the same.
    pub(crate) fn behind_tls_gateway(self) -> Failure {
        match self {
            Failure::Unavailable(why) if !why.contains("etcdserver") => Failure::Unusable(format!(
                "its JSON gateway cannot reach the member itself ({why}). Unless the member is stopping, check the certificate in \
                 its --cert-file: with --client-cert-auth or --trusted-ca-file it needs the extended key usage clientAuth beside \
                 serverAuth, and an issuer in --trusted-ca-file. Restart the member after a change"
            )),
            other => other,
        }
    }

    /// Classifies an error by its message: its gRPC code is ambiguous, and differs between versions.
    pub(crate) fn of_message(message: &str) -> Failure {
        let has = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
        let message = printable(message);
        let refusals = [
            ("authentication failed", "Check etcd.username and etcd.password"),
            (NO_USER, "Set etcd.username and etcd.password"),
            ("permission denied", CHECK_PERMISSIONS),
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
            None if has(&["not supported for learner"]) => Failure::Unusable(
                "it is a learner, which serves no clients. Once it has caught up, run etcdctl member promote"
                    .to_owned(),
            ),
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
            Failure::Unavailable(_)
            | Failure::Unusable(_)
            | Failure::TooLarge(_)
            | Failure::ResponseTooLarge(_) => "etcd_unreachable",
            Failure::Refused(_) | Failure::Token(_) => "etcd_login_refused",
            Failure::Stray { .. } => "etcd_member_stray",
            Failure::Ambiguous(_) => "etcd_cluster_ambiguous",
            Failure::KeyStore(_) => "etcd_key_store_unreadable",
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_broker_without_a_login_is_told_to_set_one() {
        let said =
            |has_login| Failure::of_message("etcdserver: permission denied").for_login(has_login).to_string();
        assert!(
            said(false).ends_with("Set etcd.username and etcd.password")
                && !said(false).contains("etcd.prefix")
        );
        assert!(said(true).ends_with(CHECK_PERMISSIONS));
    }
}
