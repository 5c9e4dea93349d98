//! PLAIN (RFC 4616): user and password in one token.

use std::collections::BTreeMap;

use thalweg_security::{Denied, Secret, is_same};

use super::User;

/// Validates `[authorization id] NUL user NUL password`.
///
/// # Errors
/// [`Denied`].
pub(super) fn validate(token: &[u8], users: &BTreeMap<String, Secret>) -> Result<User, Denied> {
    let malformed = Denied::Malformed("Invalid SASL/PLAIN response: expected 3 tokens");
    let text = std::str::from_utf8(token).map_err(|_not_text| malformed.clone())?;
    let parts: Vec<&str> = text.splitn(4, '\0').collect();
    let [authorization, user, password] = parts[..] else { return Err(malformed) };
    if user.is_empty() || password.is_empty() {
        return Err(Denied::Malformed("username and password must be specified"));
    }
    let is_right = users.get(user).is_some_and(|known| is_same(known.0.as_bytes(), password.as_bytes()));
    if !is_right {
        return Err(Denied::Password);
    }
    if !authorization.is_empty() && authorization != user {
        return Err(Denied::Malformed(
            "Client requested an authorization id that is different from username",
        ));
    }
    Ok(user.to_owned())
}

/// The user that a token names. Empty for a malformed one, in which the password could be anywhere.
pub(super) fn claimed_user(token: &[u8]) -> User {
    let parts: Vec<&[u8]> = token.splitn(4, |byte| *byte == 0).collect();
    let [_, user, _] = parts[..] else { return User::new() };
    String::from_utf8_lossy(user).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_password_of_a_known_user_is_accepted() {
        let users = BTreeMap::from([("al".to_owned(), Secret("pass".to_owned()))]);
        assert_eq!(validate(b"\0al\0pass", &users).unwrap(), "al");
        assert_eq!(validate(b"al\0al\0pass", &users).unwrap(), "al");
        for wrong in [&b"\0al\0pas"[..], b"\0al\0passs", b"\0bo\0pass"] {
            assert_eq!(validate(wrong, &users), Err(Denied::Password));
        }
        for wrong in [&b""[..], b"\0al", b"\0al\0pass\0", b"\0\0pass", b"bo\0al\0pass", b"\0al\0\xff"] {
            assert!(matches!(validate(wrong, &users), Err(Denied::Malformed(_))), "{wrong:?}");
        }
    }
}
