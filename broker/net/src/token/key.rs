//! Public keys for verifying tokens, from a JSON Web Key Set (RFC 7517, RFC 7518).
//!
//! Supported: RSA of 2048 to 8192 bits with SHA-2 (PKCS #1 or PSS), ECDSA on P-256, P-384 and P-521, and EdDSA (RFC 8037).
//! Other keys in the set are skipped, each with its reason. Symmetric keys (such as HS256) are not accepted, because
//! anyone who can verify a token could also forge one.

use base64::Engine;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::Value;
use thalweg_security::token_signature;

use super::{BASE64, Token};
use crate::bounds::TOKEN_KEYS_MAX;

/// The sizes of a modulus that `ring` verifies with, in bytes.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// The members of a key set.
#[derive(Default)]
pub struct KeySet {
    /// The keys that can verify tokens. There may be none.
    pub keys: Vec<Key>,
    /// The name of each other member, and why it is skipped.
    pub skipped: Vec<String>,
}

/// A public key of a key set.
pub struct Key {
    /// The key id (`kid`).
    id: Option<String>,
    /// The algorithm that the key is restricted to (`alg`), if any.
    algorithm: Option<String>,
    public: Public,
}

enum Public {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Point { curve: Curve, point: Vec<u8> },
}

#[derive(Clone, Copy)]
enum Curve {
    P256,
    P384,
    P521,
    Ed25519,
    Ed448,
}

/// Parses a key set.
///
/// # Errors
/// If the text is not a key set.
pub fn parse_set(json: &str) -> Result<KeySet, String> {
    let set: Value =
        serde_json::from_str(json).map_err(|error| format!("the key set is not valid JSON: {error}"))?;
    let members = set
        .get("keys")
        .and_then(Value::as_array)
        .ok_or("not a JSON Web Key Set: the member \"keys\" is missing")?;
    let mut set = KeySet::default();
    for (number, member) in (1..).zip(members) {
        if set.keys.len() == TOKEN_KEYS_MAX {
            set.skipped
                .push(format!("key {number} and all later ones: at most {TOKEN_KEYS_MAX} keys are used"));
            break;
        }
        match Key::parse(member) {
            Ok(key) => set.keys.push(key),
            Err(why) => set.skipped.push(format!("key {number} (kid {}): {why}", member["kid"])),
        }
    }
    Ok(set)
}

impl Key {
    fn parse(key: &Value) -> Result<Key, String> {
        let text = |name: &str| key[name].as_str();
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return Err(format!("it is not for signatures (use {})", key["use"]));
        }
        let public = Public::parse(key)?;
        if text("alg").is_some_and(|algorithm| !public.supports(algorithm)) {
            return Err(format!("the algorithm {} is not supported for this type of key", key["alg"]));
        }
        Ok(Key { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), public })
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
            Public::Point { curve, point } => {
                curve.algorithm() == token.algorithm() && curve.verifies(point, message, &token.signature)
            }
        }
    }
}

impl Public {
    fn parse(key: &Value) -> Result<Public, String> {
        let (curve, length) = match (key["kty"].as_str(), key["crv"].as_str()) {
            (Some("RSA"), _) => {
                let modulus = number(key, "n")?;
                if !RSA_BYTES.contains(&modulus.len()) {
                    return Err(format!("it has {} bits, and RSA needs 2048 to 8192", modulus.len() * 8));
                }
                return Ok(Public::Rsa { modulus, exponent: number(key, "e")? });
            }
            (Some("EC"), Some("P-256")) => (Curve::P256, 32),
            (Some("EC"), Some("P-384")) => (Curve::P384, 48),
            (Some("EC"), Some("P-521")) => (Curve::P521, 66),
            (Some("OKP"), Some("Ed25519")) => (Curve::Ed25519, 32),
            (Some("OKP"), Some("Ed448")) => (Curve::Ed448, 57),
            _ => return Err(format!("its type is not supported (kty {}, crv {})", key["kty"], key["crv"])),
        };
        let point = match curve {
            Curve::Ed25519 | Curve::Ed448 => Some(bytes(key, "x")?).filter(|point| point.len() == length),
            Curve::P256 | Curve::P384 | Curve::P521 => point(length, number(key, "x")?, number(key, "y")?),
        };
        Ok(Public::Point { curve, point: point.ok_or("its length does not fit its curve")? })
    }

    fn supports(&self, algorithm: &str) -> bool {
        match self {
            Public::Rsa { .. } => rsa(algorithm).is_some(),
            Public::Point { curve, .. } => curve.algorithm() == algorithm,
        }
    }
}

impl Curve {
    /// The only algorithm of this curve.
    fn algorithm(self) -> &'static str {
        match self {
            Curve::P256 => "ES256",
            Curve::P384 => "ES384",
            Curve::P521 => "ES512",
            Curve::Ed25519 | Curve::Ed448 => "EdDSA",
        }
    }

    fn verifies(self, point: &[u8], message: &[u8], signature: &[u8]) -> bool {
        let algorithm: &'static dyn VerificationAlgorithm = match self {
            Curve::P256 => &signature::ECDSA_P256_SHA256_FIXED,
            Curve::P384 => &signature::ECDSA_P384_SHA384_FIXED,
            Curve::Ed25519 => &signature::ED25519,
            Curve::P521 => return token_signature::verifies_es512(point, message, signature),
            Curve::Ed448 => return token_signature::verifies_ed448(point, message, signature),
        };
        UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok()
    }
}

/// Decodes a member of a key. The standard demands base64url, but some providers write ordinary base64, or wrap its lines.
fn bytes(key: &Value, name: &str) -> Result<Vec<u8>, String> {
    let text = key[name].as_str().ok_or_else(|| format!("the member {name} is missing"))?;
    let text = String::from_iter(text.split_ascii_whitespace()).replace('+', "-").replace('/', "_");
    BASE64.decode(text).map_err(|error| format!("the member {name} is not base64: {error}"))
}

/// Decodes a big-endian number, without its leading zeros.
fn number(key: &Value, name: &str) -> Result<Vec<u8>, String> {
    Ok(bytes(key, name)?.into_iter().skip_while(|byte| *byte == 0).collect())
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
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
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
        parse_set(&json!({"keys": [{"kty": "oct", "k": "c2VjcmV0"}, key]}).to_string()).unwrap().keys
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
        assert!(!fits(json!({"alg": "ES256"}), json!({"alg": "RS256"})));
    }

    #[test]
    fn a_set_without_usable_keys_is_empty_and_other_text_is_refused() {
        for (wrong, why) in [("", "JSON"), ("{}", "keys")] {
            let error = parse_set(wrong).err().unwrap();
            assert!(error.contains(why), "{wrong}: {error}");
        }
        let encryption = r#"{"keys":[{"kty":"RSA","use":"enc","n":"AQAB","e":"AQAB"}]}"#;
        for empty in [r#"{"keys":[]}"#, r#"{"keys":[1]}"#, encryption] {
            assert!(parse_set(empty).unwrap().keys.is_empty(), "{empty}");
        }
    }

    fn unpadded(algorithm: &str, claims: &Value) -> String {
        written(&json!({"alg": algorithm}), claims).replace('=', "")
    }

    /// Whether `key` accepts `signature` for a token without claims, and for no other.
    fn verifies(key: &Value, algorithm: &str, signature: &str) -> bool {
        let key = Key::parse(key).unwrap();
        let accepts = |claims| {
            let text = format!("{}.{signature}", unpadded(algorithm, &claims));
            key.has_signed(&Token::parse(&text).ok().unwrap())
        };
        accepts(json!({})) && !accepts(json!({"sub": "bo"}))
    }

    #[test]
    fn an_ed25519_key_verifies_eddsa() {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        let key = json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(pair.public_key())});
        let signature = BASE64.encode(pair.sign(unpadded("EdDSA", &json!({})).as_bytes()));
        assert!(verifies(&key, "EdDSA", &signature));
    }

    /// OpenSSL has generated these keys and signatures.
    #[test]
    fn keys_on_ed448_and_p521_verify_their_algorithms() {
        let x = "-WlECkXLhXXdlcxqKFQvLU09OU5y2CsnRkFnmVeCjMFW6MP5AZzP4lu5PpNsAsov05YEKFxkjyIA";
        let signature = "t9DoWp8oS2TrpEj1VfieVebkAdyQ61geE-2k5NqgzEFANsMAypDfpPAEme9ppzAhUKzq2rKio0yAMzVM9geG9cSC\
             ztfsVYh8EjHhKJvWhOb9rD8FpkHDLguKva00psk_8V5OW9b2NCTI8cg7BTmxmz8A";
        assert!(verifies(&json!({"kty": "OKP", "crv": "Ed448", "x": x}), "EdDSA", signature));
        let x = "Af8fFJIfzX1SpABdWXxOEDjc1Dw9_ngROALr8_uvdwfAPchYD0iz_azB7gB_Tqz-16C4YZiRZxB-D95vQ1uOFd5w";
        let y = "ALui5CahzRPIPyJ2mqNwIJC4BstIiSbVO5rjOuLXIMrvN6oxfiqvV-gngiXqrlno84a423l7Tl1r3qLqaStPfmQs";
        let signature = "AB17gRKSbyLFCu8Zhi8C3lxE-HEY1d654X_hYf0ewGx9HtlhNv3Q01NweiLeWIIOmXbRMyY7d8ngtzsQGPISY_dV\
             AMscdcC2LptQ8s7bOnIgTsUOlYzayBFj0wElxA9qK6SMdQGP6ShfPlR9VuhiUl7xeHZNLE7d8OnH8S8F0zcHCYlK";
        assert!(verifies(&json!({"kty": "EC", "crv": "P-521", "x": x, "y": y}), "ES512", signature));
    }

    #[test]
    fn a_number_in_ordinary_base64_has_the_same_value() {
        for text in ["-_8", "+/8=", "+/\n8="] {
            assert_eq!(number(&json!({"n": text}), "n"), Ok(vec![0xfb, 0xff]), "{text}");
        }
    }

    #[test]
    fn every_skipped_key_is_named_with_its_reason() {
        let modulus = BASE64.encode([0xff; 256]);
        for (mut key, why) in [
            (json!({"kty": "RSA", "n": "AQAB", "e": "AQAB"}), "24 bits"),
            (json!({"kty": "RSA", "n": "%", "e": "AQAB"}), "n is not base64"),
            (json!({"kty": "RSA", "n": modulus}), "e is missing"),
            (json!({"kty": "RSA", "n": modulus, "e": "AQAB", "alg": "RSA-OAEP"}), "RSA-OAEP"),
            (json!({"kty": "RSA", "use": "enc"}), "not for signatures"),
            (json!({"kty": "EC", "crv": "secp256k1"}), "secp256k1"),
            (json!({"kty": "OKP", "crv": "Ed25519", "x": "AQAB"}), "length"),
        ] {
            key["kid"] = json!("odd");
            let KeySet { keys, skipped } = parse_set(&json!({"keys": [key]}).to_string()).unwrap();
            assert!(keys.is_empty() && skipped[0].contains("odd") && skipped[0].contains(why), "{skipped:?}");
        }
        let many = vec![json!({"kty": "RSA", "n": modulus, "e": "AQAB"}); TOKEN_KEYS_MAX + 1];
        let set = parse_set(&json!({"keys": many}).to_string()).unwrap();
        assert_eq!((set.keys.len(), set.skipped.len()), (TOKEN_KEYS_MAX, 1));
    }
}
