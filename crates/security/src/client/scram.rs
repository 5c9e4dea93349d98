//! The client side of SCRAM (RFC 5802, RFC 7677). Client and broker each prove knowledge of the credential
//! without sending the password.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::rand::{SecureRandom, SystemRandom};

use super::{AuthenticationFailure, Credentials};
use crate::scram::{Credential, client_key, salted_password, sign};
use crate::{Mechanism, Secret, is_same};

/// With fewer iterations, an eavesdropper could brute-force the password cheaply. Kafka's clients reject them as well.
const ITERATIONS_MIN: u32 = 4096;
/// Without a limit, a fake broker could make this client compute for hours.
const ITERATIONS_MAX: u32 = 10_000_000;

/// A SCRAM exchange whose client-first message has been sent.
pub struct Exchange {
    credentials: Credentials,
    nonce: String,
    /// The expected server signature, once the client-final message has been sent.
    expected: Option<Vec<u8>>,
}

impl Exchange {
    /// Starts an exchange, and returns it with its first message.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn begin(credentials: &Credentials) -> Result<(Exchange, Vec<u8>), AuthenticationFailure> {
        let mut random = [0; 18];
        let filled = SystemRandom::new().fill(&mut random);
        filled.map_err(|_unspecified| {
            AuthenticationFailure::sasl("the system's random number generator failed")
        })?;
        Ok(Exchange::begin_with(credentials, BASE64.encode(random)))
    }

    fn begin_with(credentials: &Credentials, nonce: String) -> (Exchange, Vec<u8>) {
        let exchange = Exchange { credentials: credentials.clone(), nonce, expected: None };
        let first = format!("n,,{}", exchange.first_bare());
        (exchange, first.into_bytes())
    }

    fn first_bare(&self) -> String {
        let user = self.credentials.user.replace('=', "=3D").replace(',', "=2C");
        let by_token = if self.credentials.is_delegated { ",tokenauth=true" } else { "" };
        format!("n={user},r={}{by_token}", self.nonce)
    }

    /// Returns the reply to a broker's message; None after the final message, which authenticates the broker.
    ///
    /// # Errors
    /// [`AuthenticationFailure`].
    pub fn respond(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, AuthenticationFailure> {
        let malformed = || {
            AuthenticationFailure::sasl(
                "the broker sent an invalid SCRAM message; check that sasl.mechanism matches its listener",
            )
        };
        let text = std::str::from_utf8(message).map_err(|_not_text| malformed())?;
        if let Some(expected) = self.expected.take() {
            let proof = text.strip_prefix("v=").and_then(|rest| rest.split(',').next());
            let proof = proof.and_then(|proof| BASE64.decode(proof).ok()).ok_or_else(malformed)?;
            return match is_same(&proof, &expected) {
                true => Ok(None),
                false => Err(AuthenticationFailure::sasl(
                    "invalid SCRAM server signature: the broker does not know the password and may be an impostor",
                )),
            };
        }
        let mut parts = text.split(',');
        let mut part = |name| parts.next().and_then(|part| part.strip_prefix(name)).ok_or_else(malformed);
        let (nonce, salt, iterations) = (part("r=")?, part("s=")?, part("i=")?);
        let salt =
            BASE64.decode(salt).ok().filter(|_| nonce.starts_with(&self.nonce)).ok_or_else(malformed)?;
        let iterations: NonZeroU32 = iterations.parse().ok().ok_or_else(malformed)?;
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations.get()) {
            return Err(AuthenticationFailure::sasl(format!(
                "the broker requests {iterations} SCRAM iterations; the allowed range is {ITERATIONS_MIN} \
                 to {ITERATIONS_MAX}"
            )));
        }
        let mechanism = self.credentials.mechanism;
        let salted = salted_password(mechanism, self.credentials.password.0.as_bytes(), &salt, iterations);
        let last = format!("c=biws,r={nonce}");
        let auth_message = format!("{},{text},{last}", self.first_bare());
        let kept = Credential::new(mechanism, salt, &salted, iterations.get());
        let signature = sign(mechanism, &kept.stored_key, auth_message.as_bytes());
        let own = client_key(mechanism, &salted);
        let proof: Vec<u8> = own.iter().zip(&signature).map(|(one, other)| one ^ other).collect();
        self.expected = Some(sign(mechanism, &kept.server_key, auth_message.as_bytes()));
        Ok(Some(format!("{last},p={}", BASE64.encode(proof)).into_bytes()))
    }
}

/// Fuzzing entry point: treats `bytes` as a broker's messages.
pub(super) fn parse(bytes: &[u8]) {
    let credentials = Credentials {
        mechanism: Mechanism::ScramSha256,
        user: "user".to_owned(),
        password: Secret("pencil".to_owned()),
        is_delegated: false,
        tokens: None,
    };
    let (mut exchange, _) = Exchange::begin_with(&credentials, String::new());
    // Skip inputs with a huge iteration count, which could take a minute.
    if !bytes.windows(7).any(|digits| digits.iter().all(u8::is_ascii_digit)) {
        let _answer = exchange.respond(bytes);
    }
    exchange.expected = Some(vec![0; 32]);
    assert!(exchange.respond(bytes).is_err(), "nobody knows the password");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, password: &str, mechanism: Mechanism) -> Credentials {
        Credentials {
            mechanism,
            user: name.to_owned(),
            password: Secret(password.to_owned()),
            is_delegated: false,
            tokens: None,
        }
    }

    /// The example of RFC 7677.
    fn example() -> Exchange {
        let credentials = user("user", "pencil", Mechanism::ScramSha256);
        let (exchange, first) = Exchange::begin_with(&credentials, "rOprNGfwEbeRWgbNEkqO".to_owned());
        assert_eq!(first, b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        exchange
    }

    const ASKED: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";

    #[test]
    fn the_rfc_7677_example_is_reproduced() {
        let mut exchange = example();
        let last = exchange.respond(ASKED.as_bytes()).unwrap().unwrap();
        let expected = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                        p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(String::from_utf8(last).unwrap(), expected);
        assert_eq!(exchange.respond(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="), Ok(None));
    }

    #[test]
    fn a_broker_without_the_credential_is_detected() {
        let mut exchange = example();
        exchange.respond(ASKED.as_bytes()).unwrap();
        let other = exchange.respond(b"v=AAriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=").unwrap_err();
        assert!(other.message.contains("does not know the password"), "{other}");
    }

    #[test]
    fn too_few_or_too_many_iterations_are_rejected() {
        for iterations in ["1", "4095", "4294967295"] {
            let asked = ASKED.replace("i=4096", &format!("i={iterations}"));
            assert!(example().respond(asked.as_bytes()).unwrap_err().message.contains("iterations"));
        }
        for asked in ["", "r=other,s=AAAA,i=4096", "r=rOprNGfwEbeRWgbNEkqO,s=%,i=4096", "e=other-error"] {
            assert!(example().respond(asked.as_bytes()).is_err(), "{asked}");
        }
    }

    #[test]
    fn a_delegation_token_login_sets_tokenauth() {
        let credentials = Credentials { is_delegated: true, ..user("id", "secret", Mechanism::ScramSha512) };
        let (_, first) = Exchange::begin(&credentials).unwrap();
        assert!(crate::scram::Exchange::is_by_token(&first));
    }

    /// Includes user names with characters that SCRAM escapes.
    #[test]
    fn the_server_side_accepts_this_client() {
        for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
            let iterations = NonZeroU32::new(4096).unwrap();
            let salted = salted_password(mechanism, b"pass", b"salt", iterations);
            let kept = Credential::new(mechanism, b"salt".to_vec(), &salted, 4096);
            let (mut client, first) = Exchange::begin(&user("a=b,c", "pass", mechanism)).unwrap();
            let find = |name: &str| (name == "a=b,c").then_some(kept.clone());
            let (server, asked) = crate::scram::Exchange::begin(mechanism, &first, find).unwrap();
            let last = client.respond(&asked).unwrap().unwrap();
            let (name, proof) = server.end(&last).unwrap();
            assert_eq!((name.as_str(), client.respond(&proof)), ("a=b,c", Ok(None)));
        }
    }
}
