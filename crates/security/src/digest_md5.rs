//! DIGEST-MD5 (RFC 2831), with which ZooKeeper authenticates clients by user name and password. Neither side
//! sends the password.
//!
//! Only what ZooKeeper needs is implemented: `qop=auth` and `md5-sess`, with a full authentication on every
//! login. An eavesdropper can brute-force the password at the speed of MD5, so use TLS on an untrusted
//! network.

use std::collections::BTreeMap;

use md5::{Digest as _, Md5};
use ring::rand::{SecureRandom, SystemRandom};

use crate::{Secret, is_same};

/// The maximum length of a valid challenge (RFC 2831, 2.1.1).
const CHALLENGE_BYTES_MAX: usize = 2048;

/// The nonce count, which is always 1 because the client responds to each challenge once.
const COUNT: &str = "00000001";

/// A user name and a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: Secret,
}

/// The values that both sides hash.
#[derive(Debug)]
pub struct Exchange {
    pub login: Login,
    pub realm: String,
    /// The server's nonce.
    pub nonce: String,
    /// The client's nonce.
    pub client_nonce: String,
    /// The digest URI, `SERVICE/HOST`.
    pub uri: String,
}

/// The server's challenge is not valid DIGEST-MD5, or requires an unsupported feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("DIGEST-MD5 authentication requires {0}")]
pub struct UnsupportedChallenge(&'static str);

impl Exchange {
    /// Parses the server's challenge.
    ///
    /// # Errors
    /// [`UnsupportedChallenge`]
    pub fn of_challenge(
        login: &Login,
        uri: &str,
        challenge: &[u8],
    ) -> Result<Exchange, UnsupportedChallenge> {
        let mut random = [0; 16];
        let filled = SystemRandom::new().fill(&mut random);
        filled.map_err(|_unspecified| {
            UnsupportedChallenge("random numbers, but the system's generator failed")
        })?;
        Exchange::with_nonce(login, uri, challenge, hex(&random))
    }

    fn with_nonce(
        login: &Login,
        uri: &str,
        challenge: &[u8],
        client_nonce: String,
    ) -> Result<Exchange, UnsupportedChallenge> {
        let given = Some(challenge).filter(|challenge| challenge.len() <= CHALLENGE_BYTES_MAX);
        let mut given = given.and_then(directives).ok_or(UnsupportedChallenge("a well-formed challenge"))?;
        let has = |name: &str, wanted: &str| {
            let value = given.get(name).map(|value| value.split(',').map(str::trim));
            value.map(|mut values| values.any(|value| value.eq_ignore_ascii_case(wanted)))
        };
        if has("algorithm", "md5-sess") != Some(true) {
            return Err(UnsupportedChallenge("algorithm=md5-sess"));
        }
        if has("qop", "auth") == Some(false) {
            return Err(UnsupportedChallenge("qop=auth"));
        }
        // Without `charset=utf-8`, names are in ISO 8859-1.
        if has("charset", "utf-8") != Some(true) && !login.user.is_ascii() {
            return Err(UnsupportedChallenge("charset=utf-8 for this user name"));
        }
        Ok(Exchange {
            login: login.clone(),
            realm: given.remove("realm").unwrap_or_default(),
            nonce: given.remove("nonce").ok_or(UnsupportedChallenge("a nonce"))?,
            client_nonce,
            uri: uri.to_owned(),
        })
    }

    /// The client's digest response.
    pub fn response(&self) -> Vec<u8> {
        let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
        format!(
            "charset=utf-8,username=\"{}\",realm=\"{}\",nonce=\"{}\",nc={COUNT},cnonce=\"{}\",digest-uri=\"{}\",response={},qop=auth",
            quoted(&self.login.user),
            quoted(&self.realm),
            quoted(&self.nonce),
            quoted(&self.client_nonce),
            quoted(&self.uri),
            self.proof("AUTHENTICATE")
        )
        .into_bytes()
    }

    /// Whether the server's last message proves that it knows the password too.
    pub fn is_proved_by(&self, message: &[u8]) -> bool {
        let proof = directives(message).and_then(|mut given| given.remove("rspauth"));
        proof.is_some_and(|proof| is_same(proof.as_bytes(), self.proof("").as_bytes()))
    }

    /// The digest that proves knowledge of the password. `method` is `AUTHENTICATE` for the client, and empty
    /// for the server.
    pub fn proof(&self, method: &str) -> String {
        let Exchange { login, realm, nonce, client_nonce, uri } = self;
        let who = [hashed(&login.user), hashed(realm), hashed(&login.password.0)].join(&b':');
        let mut session = md5(&who).to_vec();
        session.extend(format!(":{nonce}:{client_nonce}").bytes());
        let (session, request) = (hex(&md5(&session)), hex(&md5(format!("{method}:{uri}").as_bytes())));
        hex(&md5(format!("{session}:{nonce}:{COUNT}:{client_nonce}:auth:{request}").as_bytes()))
    }
}

/// Encodes text for hashing: in ISO 8859-1 if possible, otherwise in UTF-8.
fn hashed(text: &str) -> Vec<u8> {
    let latin: Option<Vec<u8>> = text.chars().map(|one| u8::try_from(one).ok()).collect();
    latin.unwrap_or_else(|| text.as_bytes().to_vec())
}

fn md5(bytes: &[u8]) -> [u8; 16] {
    Md5::digest(bytes).into()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Parses a message of comma-separated `NAME=VALUE` or `NAME="VALUE"` directives, keyed by lower-case name.
/// If a name is repeated, the first value wins. None if the message is malformed.
pub fn directives(message: &[u8]) -> Option<BTreeMap<String, String>> {
    let mut rest = std::str::from_utf8(message).ok()?;
    let mut found = BTreeMap::new();
    loop {
        rest = rest.trim_start_matches(|c: char| c == ',' || c.is_ascii_whitespace());
        if rest.is_empty() {
            return Some(found);
        }
        let (name, after) = rest.split_once('=')?;
        let (value, after) = value(after.trim_ascii_start())?;
        rest = after.trim_ascii_start();
        if !rest.is_empty() && !rest.starts_with(',') {
            return None;
        }
        found.entry(name.trim_ascii().to_ascii_lowercase()).or_insert(value);
    }
}

/// Parses the value at the start of `text`, and returns it with the remaining text.
fn value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(',').unwrap_or(text.len());
        return Some((text[..end].trim_ascii().to_owned(), &text[end..]));
    };
    let (mut value, mut characters) = (String::new(), quoted.chars());
    loop {
        match characters.next()? {
            '"' => return Some((value, characters.as_str())),
            '\\' => value.push(characters.next()?),
            other => value.push(other),
        }
    }
}

/// Fuzzing entry point: treats `bytes` as what ZooKeeper sends to a client that is logging in.
pub(crate) fn parse(bytes: &[u8]) {
    let login = Login { user: "\"a\\".to_owned(), password: Secret("b".to_owned()) };
    if let Ok(exchange) = Exchange::of_challenge(&login, "zookeeper/a", bytes) {
        let answer = directives(&exchange.response()).unwrap_or_default();
        // Whatever the challenge contains, the response must echo its values unchanged and have no injected directives.
        let expected = [("username", &login.user), ("realm", &exchange.realm), ("nonce", &exchange.nonce)];
        assert!(expected.iter().all(|(name, value)| answer.get(*name) == Some(value)) && answer.len() == 9);
        assert!(!exchange.is_proved_by(bytes), "nobody can foretell the client's nonce");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(user: &str, password: &str) -> Login {
        Login { user: user.to_owned(), password: Secret(password.to_owned()) }
    }

    const CHALLENGE: &str =
        r#"realm="elwood.innosoft.com",nonce="OA6MG9tEQGm2hh",qop="auth",algorithm=md5-sess,charset=utf-8"#;

    /// RFC 2831, section 4.
    #[test]
    fn the_rfc_2831_example_is_reproduced() {
        let nonce = "OA6MHXh6VqTrRk".to_owned();
        let exchange = Exchange::with_nonce(
            &login("chris", "secret"),
            "imap/elwood.innosoft.com",
            CHALLENGE.as_bytes(),
            nonce,
        );
        let exchange = exchange.unwrap();
        let answer = String::from_utf8(exchange.response()).unwrap();
        assert!(answer.contains("response=d388dad90d4bbd760a152321f2143af7,"), "{answer}");
        assert!(exchange.is_proved_by(b"rspauth=ea40f60335c427b5527b84dbabcdfffd"));
        assert!(!exchange.is_proved_by(b"rspauth=ea40f60335c427b5527b84dbabcdfffe"));
        assert!(!exchange.is_proved_by(b""));
        assert!(!format!("{exchange:?}").contains("secret"));
    }

    #[test]
    fn directives_are_read_with_quotes_and_blanks() {
        let given = directives(br#" , realm = "a,\"b\\" , REALM=second,,qop="auth , auth-int" "#).unwrap();
        let given: Vec<(&str, &str)> = given.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        assert_eq!(given, [("qop", "auth , auth-int"), ("realm", r#"a,"b\"#)]);
        for wrong in [&b"realm"[..], b"realm=\"a", b"realm=\"a\\", b"realm=\"a\"b", b"\xff=a"] {
            assert_eq!(directives(wrong), None, "{}", wrong.escape_ascii());
        }
    }

    #[test]
    fn unsupported_challenges_are_reported() {
        for (from, to, named) in [
            ("md5-sess", "md5", "md5-sess"),
            ("qop=\"auth\"", "qop=\"auth-conf\"", "qop=auth"),
            ("nonce=", "other=", "nonce"),
            ("charset=utf-8", "", "charset"),
            ("realm=\"", "realm=\"\"", "well-formed challenge"),
        ] {
            let challenge = CHALLENGE.replace(from, to);
            let refused = Exchange::of_challenge(&login("zoë", "hidden"), "a/b", challenge.as_bytes());
            let refused = refused.unwrap_err().to_string();
            assert!(refused.contains(named) && !refused.contains("hidden"), "{challenge}: {refused}");
        }
        let long = format!("{CHALLENGE},x={}", "x".repeat(CHALLENGE_BYTES_MAX));
        assert!(Exchange::of_challenge(&login("a", "b"), "a/b", long.as_bytes()).is_err());
    }

    /// Truncates and corrupts challenges. [`parse`] asserts the invariants of each response.
    #[test]
    fn a_damaged_challenge_never_gives_a_malformed_response() {
        let mut answered = 0;
        for seed in 0..4_000_u64 {
            let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 7;
            let mut below = |bound: usize| {
                random =
                    random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (random >> 33) as usize % bound
            };
            let mut challenge = CHALLENGE.as_bytes().to_vec();
            for _ in 0..below(4) {
                let at = below(challenge.len());
                challenge[at] = b"\"\\,= a\xc3\xa9"[below(8)];
            }
            if below(4) == 0 {
                challenge.truncate(below(challenge.len()));
            }
            parse(&challenge);
            answered += usize::from(Exchange::of_challenge(&login("a", "b"), "a/b", &challenge).is_ok());
        }
        assert!((1_000..3_800).contains(&answered), "{answered}");
    }
}
