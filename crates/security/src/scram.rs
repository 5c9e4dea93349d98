//! The server side of SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), as in Kafka. Neither side sends
//! the password, and a stored credential is not enough to log in.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};

use crate::{Denied, Mechanism, is_same};

/// A stored SCRAM credential, in Kafka's format (`ScramCredentialUtils`).
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
    pub iterations: u32,
}

/// Kafka's wire codes for the SCRAM mechanisms.
const TYPES: [(i8, Mechanism); 2] = [(1, Mechanism::ScramSha256), (2, Mechanism::ScramSha512)];

pub fn mechanism_of_type(number: i8) -> Option<Mechanism> {
    TYPES.iter().find(|(of, _)| *of == number).map(|(_, mechanism)| *mechanism)
}

/// The wire code of a SCRAM mechanism; 0 for any other mechanism.
pub fn type_of(mechanism: Mechanism) -> i8 {
    TYPES.iter().find(|(_, of)| *of == mechanism).map_or(0, |(number, _)| *number)
}

/// The mechanism of a user's setting, if it is a credential.
pub fn mechanism_of(setting: &str) -> Option<Mechanism> {
    Mechanism::parse(setting).filter(|mechanism| type_of(*mechanism) > 0)
}

fn algorithm(mechanism: Mechanism) -> hmac::Algorithm {
    if mechanism == Mechanism::ScramSha512 { hmac::HMAC_SHA512 } else { hmac::HMAC_SHA256 }
}

pub(crate) fn sign(mechanism: Mechanism, key: &[u8], text: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(algorithm(mechanism), key), text).as_ref().to_vec()
}

fn hash(mechanism: Mechanism, text: &[u8]) -> Vec<u8> {
    digest::digest(algorithm(mechanism).digest_algorithm(), text).as_ref().to_vec()
}

/// The salted password that a client derives. The password itself is never sent or stored.
pub fn salted_password(
    mechanism: Mechanism,
    password: &[u8],
    salt: &[u8],
    iterations: NonZeroU32,
) -> Vec<u8> {
    let (algorithm, length) = match mechanism {
        Mechanism::ScramSha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        _ => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
    };
    let mut salted = vec![0; length];
    pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
    salted
}

pub(crate) fn client_key(mechanism: Mechanism, salted_password: &[u8]) -> Vec<u8> {
    sign(mechanism, salted_password, b"Client Key")
}

impl Credential {
    /// Derives a credential from a password that a client has salted and hashed.
    pub fn new(mechanism: Mechanism, salt: Vec<u8>, salted_password: &[u8], iterations: u32) -> Credential {
        Credential {
            salt,
            stored_key: hash(mechanism, &client_key(mechanism, salted_password)),
            server_key: sign(mechanism, salted_password, b"Server Key"),
            iterations,
        }
    }

    pub fn parse(text: &str) -> Option<Credential> {
        let parts: BTreeMap<&str, &str> = text.split(',').filter_map(|part| part.split_once('=')).collect();
        let bytes = |name: &str| BASE64.decode(parts.get(name)?).ok();
        Some(Credential {
            salt: bytes("salt")?,
            stored_key: bytes("stored_key")?,
            server_key: bytes("server_key")?,
            iterations: parts.get("iterations")?.parse().ok()?,
        })
    }

    pub fn write(&self) -> String {
        format!(
            "salt={},stored_key={},server_key={},iterations={}",
            BASE64.encode(&self.salt),
            BASE64.encode(&self.stored_key),
            BASE64.encode(&self.server_key),
            self.iterations
        )
    }

    /// A dummy credential for an unknown user, so that the login fails only at the final message, like a
    /// wrong password.
    fn of_unknown_user(mechanism: Mechanism, user: &str) -> Credential {
        let unknown = hash(mechanism, user.as_bytes());
        Credential { salt: unknown.clone(), stored_key: Vec::new(), server_key: unknown, iterations: 4096 }
    }
}

/// The size limit of a client-first message, which is a name and a nonce. The exchange stores it for a client
/// that is not yet authenticated.
const FIRST_MESSAGE_BYTES_MAX: usize = 4 << 10;

/// A SCRAM exchange whose client-first message has been received.
pub struct Exchange {
    mechanism: Mechanism,
    user: String,
    credential: Credential,
    nonce: String,
    /// The messages exchanged so far.
    auth_message: String,
}

impl Exchange {
    /// Responds to the client-first message.
    ///
    /// # Errors
    /// [`Denied::Malformed`].
    pub fn begin(
        mechanism: Mechanism,
        token: &[u8],
        find: impl FnOnce(&str) -> Option<Credential>,
    ) -> Result<(Exchange, Vec<u8>), Denied> {
        let mut own = [0; 18];
        let random = SystemRandom::new().fill(&mut own);
        random.map_err(|_unspecified| Denied::Malformed("the broker's random number generator failed"))?;
        Exchange::begin_with(mechanism, token, &BASE64.encode(own), find)
    }

    /// Whether the first message says that its user is the id of a delegation token (KIP-48).
    pub fn is_by_token(message: &[u8]) -> bool {
        let extensions = message.split(|byte| *byte == b',').skip(4);
        extensions.into_iter().any(|extension| extension.eq_ignore_ascii_case(b"tokenauth=true"))
    }

    fn begin_with(
        mechanism: Mechanism,
        token: &[u8],
        own_nonce: &str,
        find: impl FnOnce(&str) -> Option<Credential>,
    ) -> Result<(Exchange, Vec<u8>), Denied> {
        if token.len() > FIRST_MESSAGE_BYTES_MAX {
            return Err(Denied::Malformed("SCRAM client first message is longer than 4096 bytes"));
        }
        let malformed = || Denied::Malformed("Invalid SCRAM client first message format");
        let text = std::str::from_utf8(token).map_err(|_not_text| malformed())?;
        let (binding, rest) = text.split_once(',').ok_or_else(malformed)?;
        let (authorization, bare) = rest.split_once(',').ok_or_else(malformed)?;
        let (name, rest) =
            bare.strip_prefix("n=").and_then(|rest| rest.split_once(',')).ok_or_else(malformed)?;
        let client_nonce = rest.strip_prefix("r=").map(|rest| rest.split(',').next().unwrap_or_default());
        let client_nonce = client_nonce.filter(|nonce| !nonce.is_empty()).ok_or_else(malformed)?;
        let user = name.replace("=2C", ",").replace("=3D", "=");
        let is_other = |id: &str| !id.is_empty() && id.strip_prefix("a=") != Some(name);
        if !matches!(binding, "n" | "y") || user.is_empty() || is_other(authorization) {
            return Err(malformed());
        }
        let credential = find(&user).unwrap_or_else(|| Credential::of_unknown_user(mechanism, &user));
        let nonce = format!("{client_nonce}{own_nonce}");
        let answer = format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        let auth_message = format!("{bare},{answer}");
        Ok((Exchange { mechanism, user, credential, nonce, auth_message }, answer.into_bytes()))
    }

    /// The user name that the client claims.
    pub fn user(&self) -> &str {
        &self.user
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Verifies the proof in the client-final message, and responds to it.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn end(self, token: &[u8]) -> Result<(String, Vec<u8>), Denied> {
        let malformed = || Denied::Malformed("Invalid SCRAM client final message format");
        let text = std::str::from_utf8(token).map_err(|_not_text| malformed())?;
        let (bare, proof) = text.rsplit_once(",p=").ok_or_else(malformed)?;
        let proof = BASE64.decode(proof).map_err(|_not_base64| malformed())?;
        let mut parts = bare.split(',');
        let binding = parts.next().and_then(|part| part.strip_prefix("c="));
        let nonce = parts.next().and_then(|part| part.strip_prefix("r="));
        // librdkafka clients repeat their own nonce before the combined nonce, and Kafka accepts that.
        if binding.is_none() || !nonce.is_some_and(|nonce| nonce.ends_with(&self.nonce)) {
            return Err(malformed());
        }
        let auth_message = format!("{},{bare}", self.auth_message);
        let signature = sign(self.mechanism, &self.credential.stored_key, auth_message.as_bytes());
        let client_key: Vec<u8> = signature.iter().zip(&proof).map(|(one, other)| one ^ other).collect();
        let is_right = signature.len() == proof.len()
            && is_same(&hash(self.mechanism, &client_key), &self.credential.stored_key);
        if !is_right {
            return Err(Denied::Credentials(self.mechanism.name()));
        }
        let ours = sign(self.mechanism, &self.credential.server_key, auth_message.as_bytes());
        Ok((self.user, format!("v={}", BASE64.encode(ours)).into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677.
    const FIRST: &[u8] = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const OWN_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const LAST: &[u8] = b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

    fn credential(password: &[u8]) -> Credential {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let iterations = NonZeroU32::new(4096).unwrap();
        let salted = salted_password(Mechanism::ScramSha256, password, &salt, iterations);
        Credential::new(Mechanism::ScramSha256, salt, &salted, 4096)
    }

    fn begin(find: Option<Credential>) -> (Exchange, Vec<u8>) {
        Exchange::begin_with(Mechanism::ScramSha256, FIRST, OWN_NONCE, |user| {
            assert_eq!(user, "user");
            find
        })
        .unwrap()
    }

    #[test]
    fn the_rfc_7677_example_is_accepted() {
        let (exchange, answer) = begin(Some(credential(b"pencil")));
        let expected =
            b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        assert_eq!(answer, expected);
        let (user, answer) = exchange.end(LAST).unwrap();
        assert_eq!(
            (user.as_str(), &answer[..]),
            ("user", &b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="[..])
        );
    }

    #[test]
    fn a_wrong_password_and_an_unknown_user_look_the_same() {
        let denied = Some(Denied::Credentials("SCRAM-SHA-256"));
        assert_eq!(begin(Some(credential(b"pen"))).0.end(LAST).err(), denied);
        let (exchange, answer) = begin(None);
        assert_eq!(exchange.end(LAST).err(), denied);
        assert_eq!(answer, begin(None).1, "the same salt each time");
        let replayed = String::from_utf8(LAST.to_vec()).unwrap().replace("%hv", "%hw");
        assert!(matches!(begin(None).0.end(replayed.as_bytes()), Err(Denied::Malformed(_))));
    }

    #[test]
    fn a_delegation_token_login_is_detected() {
        assert!(Exchange::is_by_token(b"n,,n=id,r=nonce,tokenauth=true"));
        for other in [FIRST, b"n,,n=tokenauth=3Dtrue,r=nonce", b"n,,n=id,r=nonce,tokenauth=false", b""] {
            assert!(!Exchange::is_by_token(other));
        }
    }

    #[test]
    fn stored_credentials_round_trip_and_malformed_ones_are_rejected() {
        let kept = credential(b"pencil");
        assert!(Credential::parse(&kept.write()).as_ref() == Some(&kept));
        assert!(Credential::parse("salt=x").is_none() && Credential::parse("").is_none());
        for wrong in
            [&b""[..], b"n,,", b"n,,n=,r=x", b"p=tls,,n=u,r=x", b"n,a=other,n=u,r=x", b"n,,n=u,r=", b"\xff"]
        {
            assert!(Exchange::begin(Mechanism::ScramSha256, wrong, |_| None).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn an_oversized_first_message_is_rejected() {
        let begin = |name: &str, nonce: &str| {
            Exchange::begin(Mechanism::ScramSha256, format!("n,,n={name},r={nonce}").as_bytes(), |_| None)
                .is_ok()
        };
        let long = "x".repeat(FIRST_MESSAGE_BYTES_MAX);
        assert!(begin(&long[..1000], &long[..1000]) && !begin(&long, "nonce") && !begin("al", &long));
    }
}
