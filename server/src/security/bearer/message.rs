//! Parses a client's first OAUTHBEARER message (RFC 7628, section 3.1): `n,[a=AUTHORIZATION ID],` and
//! key-value pairs, each followed by a 0x01 byte. One pair is `auth=Bearer TOKEN`. A further 0x01 byte ends
//! the message.

const SEPARATOR: char = '\x01';

pub(super) struct Message<'a> {
    /// The authorization id; empty if the client sends none.
    pub authorization: String,
    pub token: &'a str,
}

impl Message<'_> {
    /// Parses a message. Returns None for one that Kafka rejects too.
    pub(super) fn parse(message: &[u8]) -> Option<Message<'_>> {
        let text = std::str::from_utf8(message).ok()?;
        let (authorization, rest) = text.strip_prefix("n,")?.split_once(',')?;
        let authorization = match authorization {
            "" => String::new(),
            id => id.strip_prefix("a=").filter(|id| !id.is_empty())?.replace("=2C", ",").replace("=3D", "="),
        };
        let pairs = rest.strip_prefix(SEPARATOR)?.strip_suffix(SEPARATOR)?;
        // The last pair has its own trailing separator, in addition to the message's.
        let pairs = pairs.strip_suffix(SEPARATOR)?;
        let mut auth = None;
        for pair in pairs.split(SEPARATOR) {
            let (name, value) = pair.split_once('=')?;
            if name.is_empty() || value.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphabetic()) {
                return None;
            }
            if !value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n')) {
                return None;
            }
            // Other keys are SASL extensions, which Kafka's built-in handlers ignore.
            auth = if name == "auth" { Some(value) } else { auth };
        }
        let (scheme, token) = auth?.split_once(' ')?;
        let token = token.trim_start_matches(' ');
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty() && token.bytes().all(is_token))
            .then_some(Message { authorization, token })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<(String, &str)> {
        Message::parse(text.as_bytes()).map(|message| (message.authorization, message.token))
    }

    #[test]
    fn the_token_is_found_among_extensions() {
        let token = Some((String::new(), "e30.e30."));
        assert_eq!(parse("n,,\x01auth=Bearer e30.e30.\x01\x01"), token);
        assert_eq!(parse("n,,\x01traceId=1 2\x01auth=bearer  e30.e30.\x01host=a=b\x01\x01"), token);
        let named = parse("n,a=a=2Cb,\x01auth=Bearer x\x01\x01");
        assert_eq!(named, Some(("a,b".to_owned(), "x")));
    }

    #[test]
    fn a_malformed_message_is_rejected() {
        for wrong in [
            "",
            "\x01",
            "n,,",
            "n,,\x01\x01",
            "n,,\x01auth=Bearer x\x01",
            "n,,\x01auth=Bearer x",
            "n,,\x01auth=Basic x\x01\x01",
            "n,,\x01auth=Bearer x+y\x01\x01",
            "n,,\x01auth=Bearer \x01\x01",
            "n,,\x01host=a\x01\x01",
            "n,,\x011=a\x01auth=Bearer x\x01\x01",
            "y,,\x01auth=Bearer x\x01\x01",
            "n,b,\x01auth=Bearer x\x01\x01",
        ] {
            assert_eq!(parse(wrong), None, "{}", wrong.escape_debug());
        }
    }
}
