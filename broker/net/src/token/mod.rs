//! JSON Web Tokens: header, claims and signature in base64, separated by dots (RFC 7515, RFC 7519).

pub mod key;
mod key_ring;
mod login;

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde_json::{Map, Value};

pub use key_ring::{KeyRing, KeyRingError};
pub(crate) use login::LoginToken;

/// Base64url with optional padding: keys and tokens normally have none, but some do.
pub const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

pub struct Token<'a> {
    pub header: Map<String, Value>,
    claims: Map<String, Value>,
    /// The text that the signature covers.
    pub signed: &'a str,
    pub signature: Vec<u8>,
}

impl Token<'_> {
    /// Splits and decodes a token, without verifying its signature.
    ///
    /// # Errors
    /// If the token is malformed. The message does not contain the token.
    pub fn parse(text: &str) -> Result<Token<'_>, String> {
        let malformed = || String::from("the token is malformed: expected HEADER.CLAIMS.SIGNATURE in base64");
        let (signed, signature) = text.rsplit_once('.').ok_or_else(malformed)?;
        let (header, claims) =
            signed.split_once('.').filter(|(_, claims)| !claims.contains('.')).ok_or_else(malformed)?;
        let object = |part: &str| {
            let json = BASE64.decode(part).ok()?;
            serde_json::from_slice::<Map<String, Value>>(&json).ok()
        };
        Ok(Token {
            header: object(header).ok_or_else(malformed)?,
            claims: object(claims).ok_or_else(malformed)?,
            signed,
            signature: BASE64.decode(signature).map_err(|_not_base64| malformed())?,
        })
    }

    /// The token's signature algorithm.
    pub fn algorithm(&self) -> &str {
        self.header.get("alg").and_then(Value::as_str).unwrap_or_default()
    }

    pub fn claim(&self, name: &str) -> Option<&Value> {
        self.claims.get(name).filter(|claim| !claim.is_null())
    }

    /// The value of a string claim, or None if the token lacks the claim.
    ///
    /// # Errors
    /// If the claim is not a string.
    pub fn text(&self, name: &str) -> Result<Option<&str>, String> {
        match self.claim(name) {
            Some(claim) if !claim.is_string() => Err(format!("the token's claim {name} is not a string")),
            claim => Ok(claim.and_then(Value::as_str)),
        }
    }

    /// The value of a time claim in seconds since 1970, or None if the token lacks the claim.
    ///
    /// # Errors
    /// If the claim is not a number.
    pub fn seconds(&self, name: &str) -> Result<Option<f64>, String> {
        match self.claim(name) {
            Some(claim) if !claim.is_number() => Err(format!("the token's claim {name} is not a number")),
            claim => Ok(claim.and_then(Value::as_f64)),
        }
    }

    /// The values of a claim that is a string or an array of strings. None if it has another type.
    pub fn texts(&self, name: &str) -> Option<Vec<&str>> {
        match self.claim(name) {
            None => Some(Vec::new()),
            Some(Value::String(one)) => Some(vec![one]),
            Some(Value::Array(several)) => several.iter().map(Value::as_str).collect(),
            Some(_) => None,
        }
    }
}

/// Test support: encodes the header and the claims of a token.
pub fn written(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| BASE64.encode(part.to_string())).join(".")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_are_read_by_their_types() {
        let text = written(
            &json!({"alg": "none"}),
            &json!({"sub": "al", "exp": 1.5, "scope": ["a", "b"], "no": null}),
        ) + ".";
        let token = Token::parse(&text).ok().unwrap();
        assert!(token.algorithm() == "none" && token.signature.is_empty() && text.starts_with(token.signed));
        assert_eq!(
            (token.text("sub"), token.text("no"), token.seconds("exp")),
            (Ok(Some("al")), Ok(None), Ok(Some(1.5)))
        );
        assert!(token.text("exp").is_err() && token.seconds("sub").is_err());
        assert_eq!((token.texts("scope"), token.texts("sub")), (Some(vec!["a", "b"]), Some(vec!["al"])));
        assert_eq!((token.texts("exp"), token.texts("no")), (None, Some(vec![])));
    }

    #[test]
    fn a_parse_error_does_not_contain_the_token() {
        for wrong in
            ["", ".", "..", "secret", "secret.secret", "e30.e30", "e30.e30.e30.", "e30.W10.", "e30.e30.%"]
        {
            let why = Token::parse(wrong).err().unwrap();
            assert!(!why.contains("secret"), "{wrong}: {why}");
        }
    }
}
