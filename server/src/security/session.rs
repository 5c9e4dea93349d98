//! The authentication state machine of a connection (KIP-152, KIP-368).
//!
//! It is pure except for the exchange's random numbers. It determines the responses of the SaslHandshake and
//! SaslAuthenticate handlers.

use std::cell::{OnceCell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;

use super::bearer::{Refusal, TokenIdentity};
use super::scram::{Credential, Exchange};
use super::{Denied, User, plain};
use crate::authorizer::Requester;

use thalweg_config::{Mechanism, SaslSettings};

/// APIs that need no authentication: ApiVersions, SaslHandshake and SaslAuthenticate.
const OPEN_TO_ALL: [i16; 3] = [18, 17, 36];

/// The longest session. Java clients convert the lifetime to nanoseconds, which overflows for a token of centuries.
const SESSION_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// One connection's authentication.
#[derive(Default)]
pub(crate) struct Session {
    state: RefCell<State>,
    /// The authenticated user. Re-authentication cannot change it.
    known: OnceCell<User>,
    /// The mechanism of the first authentication. Re-authentication cannot change it.
    mechanism: OnceCell<Mechanism>,
    /// The principal from the client's certificate, if it has presented one on a listener without SASL.
    certified: OnceCell<User>,
    /// The id of the delegation token that the client authenticated with.
    delegation_token: RefCell<Option<String>>,
    /// The stored SCRAM credential that the client's password was checked against.
    credential: RefCell<String>,
    who: OnceCell<Rc<Requester>>,
}

#[derive(Default)]
enum State {
    /// The listener requires no SASL authentication.
    #[default]
    Open,
    /// The client has not authenticated yet.
    Unauthenticated,
    /// The client has chosen a mechanism. `is_bare` means that its tokens arrive without Kafka framing, as
    /// after SaslHandshake version 0.
    Chosen {
        mechanism: Mechanism,
        is_bare: bool,
    },
    Exchanging {
        exchange: Box<Exchange>,
        is_bare: bool,
        /// The token's owner and expiry, if the SCRAM user name is the id of a delegation token.
        delegated: Option<TokenIdentity>,
    },
    /// The client's OAUTHBEARER token was rejected. The client must acknowledge the error message before the
    /// exchange fails.
    Refused {
        server_message: String,
        is_bare: bool,
    },
    Authenticated {
        until: Option<Monotonic>,
    },
}

/// The authentication state of a connection that is moving to another shard.
pub(crate) struct SessionSnapshot {
    state: State,
    known: Option<User>,
    mechanism: Option<Mechanism>,
    delegation_token: Option<String>,
    credential: String,
}

/// What a client has proved with SCRAM. It is in the metadata, where an operator can remove or replace it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoredSecret<'a> {
    Password {
        mechanism: Mechanism,
        user: &'a str,
        /// As it was stored at the login.
        credential: &'a str,
    },
    /// The token's id.
    DelegationToken(&'a str),
}

/// The result of processing one SASL token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Continue(Vec<u8>),
    /// The client has authenticated. The fields are the final message and the session lifetime.
    Done(Vec<u8>, Option<Duration>),
}

/// The source of the credentials that clients are checked against.
pub(crate) trait Authenticator {
    /// A user's SCRAM credential, as it is stored.
    fn credential(&self, mechanism: Mechanism, user: &str) -> Option<&str>;
    /// The SCRAM credential of the delegation token with this id, and the token's owner.
    fn delegated(&self, mechanism: Mechanism, id: &str) -> Option<(Credential, TokenIdentity)>;
    /// Validates the first message of OAUTHBEARER.
    ///
    /// # Errors
    /// If the message is malformed.
    fn token(&self, message: &[u8]) -> Result<Result<TokenIdentity, Refusal>, Denied>;
    /// The wall-clock time, in ms since the Unix epoch.
    fn now_ms(&self) -> i64;
}

impl Session {
    /// A new session on a listener with or without SASL.
    pub(crate) fn new(has_sasl: bool) -> Session {
        let state = RefCell::new(if has_sasl { State::Unauthenticated } else { State::Open });
        Session { state, ..Session::default() }
    }

    /// Takes the authentication state out of this session, for the shard that the connection moves to.
    pub(crate) fn hand_over(&self) -> SessionSnapshot {
        SessionSnapshot {
            state: self.state.take(),
            known: self.known.get().cloned(),
            mechanism: self.mechanism.get().copied(),
            delegation_token: self.delegation_token.take(),
            credential: self.credential.take(),
        }
    }

    /// Restores the session of a connection that has moved from another shard.
    pub(crate) fn resume(snapshot: SessionSnapshot) -> Session {
        let known = snapshot.known.map_or_else(OnceCell::new, OnceCell::from);
        let delegation_token = RefCell::new(snapshot.delegation_token);
        let mechanism = snapshot.mechanism.map_or_else(OnceCell::new, OnceCell::from);
        Session {
            state: RefCell::new(snapshot.state),
            known,
            mechanism,
            delegation_token,
            credential: RefCell::new(snapshot.credential),
            ..Session::default()
        }
    }

    /// Whether a request of this API may start.
    pub(crate) fn admits(&self, api_key: i16, now: Monotonic) -> bool {
        OPEN_TO_ALL.contains(&api_key)
            || match &*self.state.borrow() {
                State::Open => true,
                State::Authenticated { until } => until.is_none_or(|until| now < until),
                State::Unauthenticated
                | State::Chosen { .. }
                | State::Exchanging { .. }
                | State::Refused { .. } => false,
            }
    }

    /// Ends the session if the stored secret that it rests on no longer `is_valid`: a delegation token was expired early, or a
    /// credential was deleted or replaced. The two cannot be told apart: a broker that watches a store may never see a deletion that
    /// a new password follows at once.
    pub(crate) fn check_secret(&self, is_valid: impl FnOnce(StoredSecret<'_>) -> bool) {
        let (Some(&mechanism @ (Mechanism::ScramSha256 | Mechanism::ScramSha512)), Some(user)) =
            (self.mechanism.get(), self.known.get())
        else {
            return;
        };
        let (token, credential) = (self.delegation_token.borrow(), self.credential.borrow());
        let password = StoredSecret::Password { mechanism, user, credential: &credential };
        let secret = token.as_deref().map_or(password, StoredSecret::DelegationToken);
        if let State::Authenticated { until } = &mut *self.state.borrow_mut()
            && !is_valid(secret)
        {
            *until = Some(Monotonic(0));
        }
    }

    /// Whether the client has authenticated, or need not, and is not re-authenticating.
    pub(crate) fn is_established(&self) -> bool {
        matches!(&*self.state.borrow(), State::Open | State::Authenticated { .. })
    }

    /// The mechanism of `token` and the user that it claims, for the log. Call it before the token is
    /// [processed](Self::take). None if no token is expected now, or the login has already failed.
    pub(crate) fn claim(&self, token: &[u8]) -> Option<(Mechanism, User)> {
        match &*self.state.borrow() {
            State::Chosen { mechanism: Mechanism::Plain, .. } => {
                Some((Mechanism::Plain, plain::claimed_user(token)))
            }
            State::Chosen { mechanism, .. } => {
                Some((*mechanism, self.known.get().cloned().unwrap_or_default()))
            }
            State::Exchanging { exchange, .. } => Some((exchange.mechanism(), exchange.user().to_owned())),
            State::Open | State::Unauthenticated | State::Refused { .. } | State::Authenticated { .. } => {
                None
            }
        }
    }

    /// Whether the next frame is a raw SASL token without Kafka framing.
    pub(crate) fn awaits_bare_token(&self) -> bool {
        matches!(
            &*self.state.borrow(),
            State::Chosen { is_bare: true, .. }
                | State::Exchanging { is_bare: true, .. }
                | State::Refused { is_bare: true, .. }
        )
    }

    /// Starts a login with a mechanism that the listener supports. Returns false if a handshake is not
    /// allowed in this state.
    pub(crate) fn choose(&self, mechanism: Mechanism, is_bare: bool) -> bool {
        let mut state = self.state.borrow_mut();
        let may = match &*state {
            State::Unauthenticated => true,
            // Re-authentication is allowed only if the session has a limited lifetime.
            State::Authenticated { until } => until.is_some(),
            State::Open | State::Chosen { .. } | State::Exchanging { .. } | State::Refused { .. } => false,
        };
        if may {
            self.delegation_token.take();
            *state = State::Chosen { mechanism, is_bare };
        }
        may
    }

    /// Processes a SASL token from the client. Returns None if no token is expected in this state.
    ///
    /// # Errors
    /// [`Denied`]; the connection must then be closed.
    pub(crate) fn take(
        &self,
        token: &[u8],
        settings: &SaslSettings,
        now: Monotonic,
        authenticator: &impl Authenticator,
    ) -> Option<Result<Step, Denied>> {
        let mut state = self.state.borrow_mut();
        if !matches!(*state, State::Chosen { .. } | State::Exchanging { .. } | State::Refused { .. }) {
            return None;
        }
        let done = |mechanism: Mechanism, proof_ends_ms: Option<i64>, server_message: Vec<u8>| {
            self.mechanism.get_or_init(|| mechanism);
            let limit = session_length(settings, mechanism, proof_ends_ms, authenticator);
            (
                State::Authenticated { until: limit.map(|limit| now.after(limit)) },
                Step::Done(server_message, limit),
            )
        };
        let first = self.mechanism.get().copied();
        let outcome = match std::mem::replace(&mut *state, State::Unauthenticated) {
            _ if token.len() > settings.message_bytes_max => {
                Err(Denied::Malformed("the SASL message is larger than sasl.server.max.receive.size"))
            }
            State::Chosen { mechanism, .. } if first.is_some_and(|first| first != mechanism) => {
                Err(Denied::MechanismChanged { was: first.unwrap_or(mechanism).name(), is: mechanism.name() })
            }
            State::Chosen { mechanism: Mechanism::Plain, .. } => {
                plain::validate(token, &settings.plain_users)
                    .and_then(|user| self.unchanged(user))
                    .map(|()| done(Mechanism::Plain, None, Vec::new()))
            }
            State::Chosen { mechanism: Mechanism::OAuthBearer, is_bare } => {
                match authenticator.token(token) {
                    Ok(Ok(TokenIdentity { user, until_ms })) => self
                        .unchanged(user)
                        .map(|()| done(Mechanism::OAuthBearer, Some(until_ms), Vec::new())),
                    Ok(Err(refusal)) => {
                        let server_message = refusal.server_message();
                        let sent = server_message.clone().into_bytes();
                        Ok((State::Refused { server_message, is_bare }, Step::Continue(sent)))
                    }
                    Err(denied) => Err(denied),
                }
            }
            State::Chosen { mechanism, is_bare } => {
                let mut delegated = None;
                let begun = Exchange::begin(mechanism, token, |user| {
                    if !Exchange::is_by_token(token) {
                        let stored = authenticator.credential(mechanism, user)?;
                        self.credential.replace(stored.to_owned());
                        return Credential::parse(stored);
                    }
                    let (credential, owner) = authenticator.delegated(mechanism, user)?;
                    delegated = Some(owner);
                    Some(credential)
                });
                begun.map(|(exchange, server_message)| {
                    let exchange = Box::new(exchange);
                    (State::Exchanging { exchange, is_bare, delegated }, Step::Continue(server_message))
                })
            }
            State::Exchanging { exchange, delegated, .. } => {
                let mechanism = exchange.mechanism();
                let ended = exchange.end(token);
                ended.and_then(|(user, server_message)| {
                    self.delegation_token.replace(delegated.is_some().then(|| user.clone()));
                    let (user, until_ms) =
                        delegated.map_or((user, None), |owner| (owner.user, Some(owner.until_ms)));
                    self.unchanged(user).map(|()| done(mechanism, until_ms, server_message))
                })
            }
            State::Refused { server_message, .. } => Err(Denied::Token(server_message)),
            State::Open | State::Unauthenticated | State::Authenticated { .. } => return None,
        };
        Some(outcome.map(|(next, step)| {
            *state = next;
            step
        }))
    }

    /// Re-authentication must yield the same user.
    fn unchanged(&self, user: User) -> Result<(), Denied> {
        match self.known.get_or_init(|| user.clone()) {
            was if *was == user => Ok(()),
            was => Err(Denied::Changed { was: was.clone(), is: user }),
        }
    }

    /// The authenticated user, if any.
    pub(crate) fn user(&self) -> Option<User> {
        match &*self.state.borrow() {
            State::Authenticated { .. } => self.known.get().cloned(),
            State::Open => self.certified.get().cloned(),
            _ => None,
        }
    }

    /// Whether the client needs this SCRAM credential to log in again. A delegation token needs those of its owner.
    pub(crate) fn rests_on(&self, mechanism: Mechanism, user: &str) -> bool {
        self.known.get().is_some_and(|known| known == user)
            && (self.is_delegated() || self.mechanism.get() == Some(&mechanism))
    }

    /// Whether the client authenticated with a delegation token.
    pub(crate) fn is_delegated(&self) -> bool {
        self.delegation_token.borrow().is_some()
    }

    /// Sets the principal from the client's certificate. Only the first call has an effect.
    pub(crate) fn certify(&self, name: User) {
        self.certified.get_or_init(|| name);
    }

    /// The principal and host of the client at `address`, as ACLs name them. Call it only after authentication.
    pub(crate) fn who(&self, address: IpAddr) -> Rc<Requester> {
        let named = || {
            let name = self.known.get().or_else(|| self.certified.get());
            let principal = format!("User:{}", name.map_or(ANONYMOUS, String::as_str));
            Rc::new(Requester::new(principal, host(address)))
        };
        Rc::clone(self.who.get_or_init(named))
    }
}

/// The session lifetime for a credential with the given expiry. A session with a password expires only if the operator
/// has set a limit.
fn session_length(
    settings: &SaslSettings,
    mechanism: Mechanism,
    proof_ends_ms: Option<i64>,
    authenticator: &impl Authenticator,
) -> Option<Duration> {
    let limit = settings.session_max.get(&mechanism).copied();
    let Some(ends_ms) = proof_ends_ms else { return limit };
    // Never 0, which a client reads as unlimited. Clock skew can let an already expired credential pass.
    let left_ms = u64::try_from(ends_ms.saturating_sub(authenticator.now_ms())).unwrap_or(0).max(1);
    Some(limit.unwrap_or(SESSION_MAX).min(Duration::from_millis(left_ms)))
}

/// The user name of an unauthenticated client.
pub(crate) const ANONYMOUS: &str = "ANONYMOUS";

/// An address as Java prints it, without the `::` abbreviation.
fn host(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|segment| format!("{segment:x}")).join(":"),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;
    use thalweg_config::Secret;

    const STORED: &str = "salt=AQ==,stored_key=Ag==,server_key=Aw==,iterations=4096";
    const PRODUCE: i16 = 0;
    const API_VERSIONS: i16 = 18;
    const HERE: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

    fn settings(session_max: Option<Duration>) -> SaslSettings {
        let limited = |mechanism| session_max.map(|limit| (mechanism, limit));
        SaslSettings {
            message_bytes_max: usize::MAX,
            mechanisms: vec![Mechanism::Plain, Mechanism::OAuthBearer],
            plain_users: ["al", "bo"].map(|user| (user.to_owned(), Secret("x".to_owned()))).into(),
            tokens: None,
            session_max: [Mechanism::Plain, Mechanism::OAuthBearer].into_iter().filter_map(limited).collect(),
            failure_delay: Duration::ZERO,
        }
    }

    /// A test authenticator whose clock is at second 100. It accepts, for `al`, tokens that consist of their
    /// expiry second.
    struct Tokens;

    impl Authenticator for Tokens {
        fn credential(&self, _mechanism: Mechanism, _user: &str) -> Option<&str> {
            Some(STORED)
        }

        fn delegated(&self, _mechanism: Mechanism, _id: &str) -> Option<(Credential, TokenIdentity)> {
            None
        }

        fn token(&self, message: &[u8]) -> Result<Result<TokenIdentity, Refusal>, Denied> {
            let second = std::str::from_utf8(message).ok().and_then(|text| text.parse::<i64>().ok());
            let verified =
                second.map(|second| TokenIdentity { user: "al".to_owned(), until_ms: second * 1000 });
            Ok(verified.ok_or_else(|| "no token".into()))
        }

        fn now_ms(&self) -> i64 {
            100_000
        }
    }

    fn take(session: &Session, token: &[u8], limit: Option<Duration>) -> Option<Result<Step, Denied>> {
        session.take(token, &settings(limit), Monotonic(0), &Tokens)
    }

    #[test]
    fn no_request_starts_before_authentication() {
        let session = Session::new(true);
        let admits = |key| session.admits(key, Monotonic(0));
        assert!(admits(API_VERSIONS) && !admits(PRODUCE));
        assert_eq!(take(&session, b"\0al\0x", None), None, "it has chosen no mechanism");
        assert!(session.choose(Mechanism::Plain, true) && session.awaits_bare_token() && !admits(PRODUCE));
        assert_eq!(take(&session, b"\0al\0y", None), Some(Err(Denied::Password)));
        assert!(!admits(PRODUCE));
        assert!(session.choose(Mechanism::Plain, false));
        assert_eq!(take(&session, b"\0al\0x", None), Some(Ok(Step::Done(Vec::new(), None))));
        assert!(admits(PRODUCE) && session.who(HERE).principal == "User:al");
        assert!(!session.choose(Mechanism::Plain, false), "once is enough");
        assert!(
            Session::new(false).admits(PRODUCE, Monotonic(0))
                && !Session::new(false).choose(Mechanism::Plain, false)
        );
    }

    #[test]
    fn the_authentication_state_moves_to_another_shard() {
        let (session, limit) = (Session::new(true), Some(Duration::from_secs(5)));
        assert!(
            session.choose(Mechanism::Plain, false) && take(&session, b"\0al\0x", limit).unwrap().is_ok()
        );
        session.delegation_token.replace(Some("id".to_owned()));
        let moved = Session::resume(session.hand_over());
        assert!(moved.is_delegated(), "it may ask for no tokens there either");
        let after = |seconds| Monotonic(0).after(Duration::from_secs(seconds));
        assert!(moved.admits(PRODUCE, after(4)) && !moved.admits(PRODUCE, after(5)));
        assert_eq!(moved.who(HERE).principal, "User:al");
        let nobody = Session::resume(Session::new(true).hand_over());
        assert!(!nobody.admits(PRODUCE, after(0)));
    }

    #[test]
    fn a_session_with_a_limited_lifetime_must_reauthenticate() {
        let (session, limit) = (Session::new(true), Some(Duration::from_secs(5)));
        assert!(session.choose(Mechanism::Plain, false));
        assert_eq!(take(&session, b"\0al\0x", limit), Some(Ok(Step::Done(Vec::new(), limit))));
        let after = |seconds| Monotonic(0).after(Duration::from_secs(seconds));
        assert!(session.admits(PRODUCE, after(4)) && !session.admits(PRODUCE, after(5)));
        assert!(session.choose(Mechanism::Plain, false) && !session.admits(PRODUCE, after(1)));
        assert!(take(&session, b"\0al\0x", limit).unwrap().is_ok());
    }

    #[test]
    fn a_session_expires_with_its_token() {
        let lasts = |ends: &[u8], limit: Option<u64>| {
            let session = Session::new(true);
            assert!(session.choose(Mechanism::OAuthBearer, false));
            match take(&session, ends, limit.map(Duration::from_secs)) {
                Some(Ok(Step::Done(_, lasts))) => lasts,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(
            [lasts(b"109", Some(60)), lasts(b"900", Some(60))],
            [9, 60].map(|s| Some(Duration::from_secs(s)))
        );
        assert_eq!(lasts(b"109", None), Some(Duration::from_secs(9)));
        assert_eq!(lasts(b"253402300799", None), Some(SESSION_MAX), "the end of the year 9999");
        assert_eq!(lasts(b"99", Some(60)), Some(Duration::from_millis(1)), "within the skew of the clocks");
    }

    #[test]
    fn a_new_token_extends_a_session_without_a_configured_limit() {
        let session = Session::new(true);
        let admits = |seconds| session.admits(PRODUCE, Monotonic(0).after(Duration::from_secs(seconds)));
        assert!(
            session.choose(Mechanism::OAuthBearer, false) && take(&session, b"109", None).unwrap().is_ok()
        );
        assert!(admits(8) && !admits(9));
        assert!(
            session.choose(Mechanism::OAuthBearer, false) && take(&session, b"200", None).unwrap().is_ok()
        );
        assert!(admits(99) && !admits(100));
    }

    #[test]
    fn a_session_ends_when_its_user_is_deleted_or_its_delegation_token_is_withdrawn() {
        let survives = |mechanism, token: Option<&str>, valid: StoredSecret<'_>| {
            let session = Session::resume(SessionSnapshot {
                state: State::Authenticated { until: None },
                known: Some("al".to_owned()),
                mechanism: Some(mechanism),
                delegation_token: token.map(str::to_owned),
                credential: STORED.to_owned(),
            });
            session.check_secret(|secret| secret == valid);
            session.admits(PRODUCE, Monotonic(0))
        };
        let mechanism = Mechanism::ScramSha512;
        let password = StoredSecret::Password { mechanism, user: "al", credential: STORED };
        let token = StoredSecret::DelegationToken("own");
        assert!(survives(mechanism, None, password) && !survives(mechanism, None, token));
        assert!(survives(mechanism, Some("own"), token) && !survives(mechanism, Some("own"), password));
        assert!(!survives(Mechanism::ScramSha256, None, password));
        assert!(survives(Mechanism::Plain, None, token), "its password is in the file");
    }

    #[test]
    fn a_session_remembers_the_credential_that_its_login_began_with() {
        let session = Session::new(true);
        assert!(session.choose(Mechanism::ScramSha512, false));
        assert!(take(&session, b"n,,n=al,r=nonce", None).unwrap().is_ok());
        assert_eq!(Session::resume(session.hand_over()).credential.take(), STORED);
    }

    #[test]
    fn an_invalid_token_gets_an_error_message_and_fails_after_the_clients_reply() {
        let session = Session::new(true);
        assert!(session.choose(Mechanism::OAuthBearer, true));
        let server_message = r#"{"status":"invalid_token"}"#;
        assert_eq!(
            take(&session, b"wrong", None),
            Some(Ok(Step::Continue(server_message.as_bytes().to_vec())))
        );
        assert!(session.awaits_bare_token() && !session.admits(PRODUCE, Monotonic(0)));
        assert!(!session.choose(Mechanism::OAuthBearer, true));
        assert_eq!(take(&session, b"\x01", None), Some(Err(Denied::Token(server_message.to_owned()))));
        assert!(!session.admits(PRODUCE, Monotonic(0)));
    }

    #[test]
    fn reauthentication_cannot_change_the_principal() {
        let (session, limit) = (Session::new(true), Some(Duration::from_secs(5)));
        assert!(
            session.choose(Mechanism::Plain, false) && take(&session, b"\0al\0x", limit).unwrap().is_ok()
        );
        assert!(session.choose(Mechanism::Plain, false));
        let denied = take(&session, b"\0bo\0x", limit).unwrap().unwrap_err();
        let error_text = "Cannot change principals during re-authentication from User.al: User.bo";
        assert_eq!(denied.to_string(), error_text);
        assert!(!session.admits(PRODUCE, Monotonic(0)));
    }

    #[test]
    fn principals_and_hosts_are_formatted_as_in_kafka() {
        let called = |certificate: Option<&str>, address: &str| {
            let session = Session::new(false);
            certificate.into_iter().for_each(|name| session.certify(name.to_owned()));
            assert_eq!(session.user().as_deref(), certificate, "quotas go by it, too");
            let who = session.who(address.parse().unwrap());
            (who.principal.clone(), who.host.clone())
        };
        let expected = |principal: &str, host: &str| (principal.to_owned(), host.to_owned());
        assert_eq!(called(None, "::ffff:10.0.0.1"), expected("User:ANONYMOUS", "10.0.0.1"));
        assert_eq!(called(Some("CN=a"), "fe80::12"), expected("User:CN=a", "fe80:0:0:0:0:0:0:12"));
    }

    #[test]
    fn reauthentication_must_use_the_same_mechanism() {
        let (session, limit) = (Session::new(true), Some(Duration::from_secs(5)));
        assert!(
            session.choose(Mechanism::Plain, false) && take(&session, b"\0al\0x", limit).unwrap().is_ok()
        );
        let session = Session::resume(session.hand_over());
        assert!(session.choose(Mechanism::OAuthBearer, false));
        let denied = Denied::MechanismChanged { was: "PLAIN", is: "OAUTHBEARER" };
        assert_eq!(take(&session, b"900", limit), Some(Err(denied)));
        assert!(!session.admits(PRODUCE, Monotonic(0)));
    }

    #[test]
    fn the_claimed_user_is_never_the_password() {
        let session = Session::new(true);
        assert!(session.choose(Mechanism::Plain, false));
        let claimed = |token: &[u8]| session.claim(token).unwrap().1;
        assert_eq!([claimed(b"\0al\0secret"), claimed(b"al\0secret")], ["al", ""]);
    }
}
