//! The client side of SASL in the Kafka protocol: SaslHandshake selects the mechanism, and SaslAuthenticate
//! carries its messages (KIP-152). It consumes and produces frames, and does no I/O.
//!
//! Both requests are encoded directly, in versions that every broker since Kafka 2.2 supports.

use std::time::Duration;

use super::{AuthenticationFailure, Credentials, scram};
use crate::{Mechanism, Secret};

const HANDSHAKE: i16 = 17;
const AUTHENTICATE: i16 = 36;
const VERSION: i16 = 1;

const UNSUPPORTED_MECHANISM: i16 = 33;
const ILLEGAL_STATE: i16 = 34;

/// The next step after a response.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this frame to the broker.
    Send(Vec<u8>),
    /// Authentication succeeded, with this session lifetime. None means unlimited.
    Done(Option<Duration>),
}

/// The state of one SASL authentication.
pub struct Login {
    credentials: Credentials,
    client_id: String,
    correlation: i32,
    state: State,
}

enum State {
    /// SaslHandshake has been sent.
    Handshake,
    /// The only message of SASL/PLAIN has been sent.
    Plain,
    Scram(Box<scram::Exchange>),
    Token,
    /// The broker has rejected the token for this reason, and its final response is pending.
    Refused(String),
}

impl Login {
    /// The correlation ids reserved for SASL, as in Kafka's clients, so that these responses can be
    /// distinguished from others.
    pub const CORRELATIONS: std::ops::RangeInclusive<i32> = i32::MAX - 7..=i32::MAX;

    /// Starts a login, and returns it with its first frame.
    pub fn begin(credentials: &Credentials, client_id: &str) -> (Login, Vec<u8>) {
        let mut login = Login {
            credentials: credentials.clone(),
            client_id: client_id.to_owned(),
            correlation: *Login::CORRELATIONS.start(),
            state: State::Handshake,
        };
        let mut body = Vec::new();
        put_string(&mut body, credentials.mechanism.name());
        let frame = login.request(HANDSHAKE, &body);
        (login, frame)
    }

    fn request(&mut self, api: i16, body: &[u8]) -> Vec<u8> {
        self.correlation += 1;
        let mut frame = vec![0; 4];
        frame.extend(api.to_be_bytes());
        frame.extend(VERSION.to_be_bytes());
        frame.extend(self.correlation.to_be_bytes());
        put_string(&mut frame, &self.client_id);
        frame.extend(body);
        let length = (frame.len() - 4) as u32;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        frame
    }

    fn authenticate(&mut self, message: &[u8]) -> Step {
        let mut body = (message.len() as u32).to_be_bytes().to_vec();
        body.extend(message);
        Step::Send(self.request(AUTHENTICATE, &body))
    }

    /// Processes the response to the last frame, without its length prefix.
    ///
    /// # Errors
    /// [`AuthenticationFailure`], with the broker's message if it sent one.
    pub fn handle_response(&mut self, frame: &[u8]) -> Result<Step, AuthenticationFailure> {
        let malformed = || {
            AuthenticationFailure::sasl(
                "the broker's response is not valid Kafka protocol; set security.protocol to match its listener",
            )
        };
        let mut from = ResponseReader(frame);
        if from.i32() != Some(self.correlation) {
            return Err(malformed());
        }
        let code = from.i16().ok_or_else(malformed)?;
        if matches!(self.state, State::Handshake) {
            return self.chosen(code, &from.strings().unwrap_or_default());
        }
        let message = from.string().ok_or_else(malformed)?;
        if code != 0 {
            let why = message.unwrap_or_else(|| format!("Authentication failed with error {code}"));
            let see = match &self.state {
                State::Token | State::Refused(_) => "see the broker's log for why the token was rejected",
                _ => "check username and password in sasl.jaas.config",
            };
            return Err(AuthenticationFailure::sasl(format!("{why} ({see})")));
        }
        let token = from.bytes().ok_or_else(malformed)?;
        let lifetime = from.i64().and_then(|millis| u64::try_from(millis).ok()).filter(|millis| *millis > 0);
        let next = match &mut self.state {
            State::Scram(exchange) => exchange.respond(token)?,
            // Acknowledge the broker's error with a 0x01 byte, as Kafka's clients do (RFC 7628).
            State::Token if !token.is_empty() => {
                self.state = State::Refused(String::from_utf8_lossy(token).into_owned());
                Some(b"\x01".to_vec())
            }
            State::Refused(why) => {
                return Err(AuthenticationFailure::sasl(format!("the broker rejected the token: {why}")));
            }
            State::Handshake | State::Plain | State::Token => None,
        };
        Ok(match next {
            Some(message) => self.authenticate(&message),
            None => Step::Done(lifetime.map(Duration::from_millis)),
        })
    }

    /// Handles the SaslHandshake response, which accepts or rejects the mechanism.
    fn chosen(&mut self, code: i16, enabled: &[String]) -> Result<Step, AuthenticationFailure> {
        let Credentials { mechanism, user, password, tokens, .. } = &self.credentials;
        match code {
            0 => {}
            UNSUPPORTED_MECHANISM => {
                return Err(AuthenticationFailure::sasl(format!(
                    "Client SASL mechanism '{}' not enabled in the server, enabled mechanisms are [{}] (see sasl.mechanism)",
                    mechanism.name(),
                    enabled.join(", ")
                )));
            }
            ILLEGAL_STATE => {
                return Err(AuthenticationFailure::sasl(
                    "the broker's listener does not use SASL; set security.protocol to PLAINTEXT or SSL",
                ));
            }
            other => {
                return Err(AuthenticationFailure::sasl(format!("SaslHandshake failed with error {other}")));
            }
        }
        let (state, message) = match mechanism {
            Mechanism::OAuthBearer => {
                let tokens = tokens
                    .as_ref()
                    .ok_or_else(|| AuthenticationFailure::sasl("no OAuth token is configured"))?;
                (State::Token, tokens.message()?)
            }
            Mechanism::Plain => (State::Plain, format!("\0{user}\0{}", password.0).into_bytes()),
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => {
                let (exchange, first) = scram::Exchange::begin(&self.credentials)?;
                (State::Scram(Box::new(exchange)), first)
            }
        };
        self.state = state;
        Ok(self.authenticate(&message))
    }
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    out.extend((text.len() as u16).to_be_bytes());
    out.extend(text.as_bytes());
}

/// The unread rest of a response. Its methods return None if the response is truncated.
struct ResponseReader<'a>(&'a [u8]);

impl<'a> ResponseReader<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn i16(&mut self) -> Option<i16> {
        self.take(2)?.first_chunk().map(|bytes| i16::from_be_bytes(*bytes))
    }

    fn i32(&mut self) -> Option<i32> {
        self.take(4)?.first_chunk().map(|bytes| i32::from_be_bytes(*bytes))
    }

    fn i64(&mut self) -> Option<i64> {
        self.take(8)?.first_chunk().map(|bytes| i64::from_be_bytes(*bytes))
    }

    /// Reads a nullable string. The inner `Option` is None for null.
    fn string(&mut self) -> Option<Option<String>> {
        match usize::try_from(self.i16()?) {
            Ok(length) => self.take(length).map(|text| Some(String::from_utf8_lossy(text).into_owned())),
            Err(_negative) => Some(None),
        }
    }

    fn strings(&mut self) -> Option<Vec<String>> {
        let count = self.i32()?;
        (0..count).map(|_| self.string().map(Option::unwrap_or_default)).collect()
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.i32()?).ok()?;
        self.take(length)
    }
}

/// Fuzzing entry point: treats `bytes` as a broker's responses.
pub(super) fn parse(bytes: &[u8]) {
    let credentials = Credentials {
        mechanism: Mechanism::Plain,
        user: "user".to_owned(),
        password: Secret::default(),
        is_delegated: false,
        tokens: None,
    };
    let (mut login, _) = Login::begin(&credentials, "");
    let answer = [&login.correlation.to_be_bytes(), bytes].concat();
    if let Ok(Step::Send(_)) = login.handle_response(&answer) {
        let answer = [&login.correlation.to_be_bytes(), bytes].concat();
        let _done = login.handle_response(&answer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(mechanism: Mechanism) -> (Login, Vec<u8>) {
        let password = Secret("pass".to_owned());
        Login::begin(
            &Credentials { mechanism, user: "al".to_owned(), password, is_delegated: false, tokens: None },
            "me",
        )
    }

    /// A response to the last request of `login`.
    fn answer(login: &Login, body: &[u8]) -> Vec<u8> {
        [&login.correlation.to_be_bytes(), body].concat()
    }

    #[test]
    fn plain_sends_user_and_password_once_the_mechanism_is_agreed() {
        let (mut login, first) = begin(Mechanism::Plain);
        let expected = b"\0\0\0\x13\0\x11\0\x01\x7f\xff\xff\xf9\0\x02me\0\x05PLAIN";
        assert_eq!(first.escape_ascii().to_string(), expected.escape_ascii().to_string());
        let Step::Send(second) =
            login.handle_response(&answer(&login, b"\0\0\0\0\0\x01\0\x05PLAIN")).unwrap()
        else {
            panic!("it is not authenticated yet")
        };
        assert!(second.ends_with(b"\0\0\0\x08\0al\0pass"));
        let done = login.handle_response(&answer(&login, b"\0\0\xff\xff\0\0\0\0\0\0\0\0\0\0\x03\xe8"));
        assert_eq!(done, Ok(Step::Done(Some(Duration::from_secs(1)))));
    }

    #[test]
    fn an_authentication_error_names_the_setting_to_change() {
        let refused = |body: &[u8]| {
            let (mut login, _) = begin(Mechanism::ScramSha256);
            login.handle_response(&answer(&login, body)).unwrap_err().message
        };
        let other = refused(b"\0\x21\0\0\0\x01\0\x05PLAIN");
        assert!(
            other.contains("enabled mechanisms are [PLAIN]") && other.contains("sasl.mechanism"),
            "{other}"
        );
        assert!(refused(b"\0\x22\0\0\0\0").contains("security.protocol"));
        assert!(refused(b"").contains("security.protocol"));
        let (mut login, _) = begin(Mechanism::Plain);
        login.handle_response(&answer(&login, b"\0\0\0\0\0\0")).unwrap();
        let wrong = login.handle_response(&answer(&login, b"\0\x3a\0\x04Nope\0\0\0\0")).unwrap_err().message;
        assert!(wrong.contains("Nope") && wrong.contains("sasl.jaas.config"), "{wrong}");
    }
}
