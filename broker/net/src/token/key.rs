//! Public keys for verifying tokens, from a JSON Web Key Set (RFC 7517, RFC 7518).
//!
//! Supported: RSA of at least 2048 bits with SHA-2 (PKCS #1 or PSS), and ECDSA on P-256 and P-384. Other keys in the
//! set are skipped. Symmetric keys (such as HS256) are not accepted, because anyone who can verify a token could also
//! forge one.

use base64::Engine;
use ring::signature::{
    self, EcdsaVerificationAlgorithm, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde_json::{Map, Value};

use super::{BASE64, Token};
use crate::bounds::TOKEN_KEYS_MAX;

/// A public key of a key set.
pub struct Key {
    /// The key id (`kid`).
    id: Option<String>,
    /// The algorithm that the key is restricted to (`alg`), if any.
    algorithm: Option<String>,
    public: Public,
}

enum Public {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An elliptic curve key, with the only algorithm of its curve.
    Point {
        algorithm: &'static str,
        point: Vec<u8>,
    },
}

/// Parses a key set, and returns the keys that can verify tokens. There may be none.
///
/// # Errors
/// If the text is not a key set.
pub fn parse_set(json: &str) -> Result<Vec<Key>, String> {
    let set: Value =
        serde_json::from_str(json).map_err(|error| format!("the key set is not valid JSON: {error}"))?;
    let keys = set
        .get("keys")
        .and_then(Value::as_array)
        .ok_or("not a JSON Web Key Set: the member \"keys\" is missing")?;
    Ok(keys.iter().filter_map(|key| Key::parse(key.as_object()?)).take(TOKEN_KEYS_MAX).collect())
}

impl Key {
    fn parse(key: &Map<String, Value>) -> Option<Key> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        let number = |name: &str| {
            let bytes = BASE64.decode(text(name)?).ok()?;
            Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>())
                .filter(|bytes| !bytes.is_empty())
        };
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let public = match (text("kty")?, text("crv")) {
            ("RSA", _) => Public::Rsa { modulus: number("n")?, exponent: number("e")? },
            ("EC", Some("P-256")) => {
                Public::Point { algorithm: "ES256", point: point(32, number("x")?, number("y")?)? }
            }
            ("EC", Some("P-384")) => {
                Public::Point { algorithm: "ES384", point: point(48, number("x")?, number("y")?)? }
            }
            _ => return None,
        };
        Some(Key { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), public })
    }

    /// Whether this key is a candidate for the token, because the token names this key or none.
    pub(super) fn is_for(&self, token: &Token<'_>) -> bool {
        let id = token.header.get("kid").and_then(Value::as_str);
        id.is_none_or(|id| self.id.as_deref() == Some(id))
            && self.algorithm.as_deref().is_none_or(|algorithm| algorithm == token.algorithm())
    }

    /// Whether the token's signature verifies with this key.
    pub fn has_signed(&self, token: &Token<'_>) -> bool {
        let message = token.signed.as_bytes();
        match &self.public {
            Public::Rsa { modulus, exponent } => rsa(token.algorithm()).is_some_and(|parameters| {
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                key.verify(parameters, message, &token.signature).is_ok()
            }),
            Public::Point { algorithm, point } if *algorithm == token.algorithm() => {
                let key = UnparsedPublicKey::new(curve(algorithm), point);
                key.verify(message, &token.signature).is_ok()
            }
            Public::Point { .. } => false,
        }
    }
}

fn rsa(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

fn curve(algorithm: &str) -> &'static EcdsaVerificationAlgorithm {
    if algorithm == "ES384" {
        &signature::ECDSA_P384_SHA384_FIXED
    } else {
        &signature::ECDSA_P256_SHA256_FIXED
    }
}

/// Encodes a curve point in uncompressed form, with both coordinates padded to their full length.
fn point(length: usize, x: Vec<u8>, y: Vec<u8>) -> Option<Vec<u8>> {
    let mut point = vec![4];
    for number in [x, y] {
        point.resize(point.len() + length.checked_sub(number.len())?, 0);
        point.extend(number);
    }
    Some(point)
}

#[cfg(test)]
mod tests {
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
    use serde_json::json;

    use super::*;
    use crate::token::written;

    fn pair() -> EcdsaKeyPair {
        let (kind, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
        EcdsaKeyPair::from_pkcs8(kind, pkcs8.as_ref(), &random).unwrap()
    }

    fn set(pair: &EcdsaKeyPair, more: Value) -> Vec<Key> {
        let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
        let mut key = json!({"kty": "EC", "crv": "P-256", "x": BASE64.encode(x), "y": BASE64.encode(y)});
        key.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        parse_set(&json!({"keys": [{"kty": "oct", "k": "c2VjcmV0"}, key]}).to_string()).unwrap()
    }

    fn signed(pair: &EcdsaKeyPair, header: Value) -> String {
        let text = written(&header, &json!({"sub": "al"}));
        let signature = pair.sign(&SystemRandom::new(), text.as_bytes()).unwrap();
        format!("{text}.{}", BASE64.encode(signature))
    }

    #[test]
    fn only_a_signature_by_the_key_verifies() {
        let (ours, theirs) = (pair(), pair());
        let keys = set(&ours, json!({}));
        let is_right = |text: &str| keys[0].has_signed(&Token::parse(text).ok().unwrap());
        let good = signed(&ours, json!({"alg": "ES256"}));
        assert!(keys.len() == 1 && is_right(&good));
        assert!(!is_right(&signed(&theirs, json!({"alg": "ES256"}))));
        for algorithm in ["none", "HS256", "RS256", "ES384", ""] {
            assert!(!is_right(&signed(&ours, json!({"alg": algorithm}))), "{algorithm}");
        }
        let (_, signature) = good.rsplit_once('.').unwrap();
        let other = written(&json!({"alg": "ES256"}), &json!({"sub": "bo"}));
        assert!(!is_right(&format!("{other}.{signature}")) && !is_right(&format!("{other}.")));
    }

    #[test]
    fn a_tokens_key_id_selects_the_key() {
        let pair = pair();
        let fits = |key: Value, header: Value| {
            set(&pair, key)[0].is_for(&Token::parse(&signed(&pair, header)).ok().unwrap())
        };
        assert!(fits(json!({"kid": "1"}), json!({"alg": "ES256", "kid": "1"})));
        assert!(fits(json!({"kid": "1"}), json!({"alg": "ES256"})));
        assert!(!fits(json!({"kid": "1"}), json!({"alg": "ES256", "kid": "2"})));
        assert!(!fits(json!({}), json!({"alg": "ES256", "kid": "2"})));
        assert!(!fits(json!({"alg": "RS256"}), json!({"alg": "ES256"})));
    }

    #[test]
    fn a_set_without_usable_keys_is_empty_and_other_text_is_refused() {
        for (wrong, why) in [("", "JSON"), ("{}", "keys")] {
            let error = parse_set(wrong).err().unwrap();
            assert!(error.contains(why), "{wrong}: {error}");
        }
        let encryption = r#"{"keys":[{"kty":"RSA","use":"enc","n":"AQAB","e":"AQAB"}]}"#;
        for empty in [r#"{"keys":[]}"#, r#"{"keys":[1]}"#, encryption] {
            assert!(parse_set(empty).unwrap().is_empty(), "{empty}");
        }
    }
}
