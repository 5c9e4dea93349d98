//! A client's first message: `n,[a=AUTHORIZATION ID],` and pairs of names and values, each followed by a byte 1, one of them
//! `auth=Bearer TOKEN`; a byte 1 ends it (RFC 7628, 3.1).

const SEPARATOR: char = '\x01';

pub(super) struct Message<'a> {
    /// Who the client wants to be; empty if it does not say.
    pub authorization: String,
    pub token: &'a str,
}

impl Message<'_> {
    /// None for what Kafka does not take either.
    pub(super) fn parse(message: &[u8]) -> Option<Message<'_>> {
        let text = std::str::from_utf8(message).ok()?;
        let (authorization, rest) = text.strip_prefix("n,")?.split_once(',')?;
        let authorization = match authorization {
            "" => String::new(),
            id => id.strip_prefix("a=").filter(|id| !id.is_empty())?.replace("=2C", ",").replace("=3D", "="),
        };
        let pairs = rest.strip_prefix(SEPARATOR)?.strip_suffix(SEPARATOR)?;
        // Of these each one ends with a separator too.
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
            // Others are extensions, of which no handler of Kafka's makes anything.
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
    fn what_does_not_follow_the_mechanism_is_no_message() {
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
