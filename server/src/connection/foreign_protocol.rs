//! Recognizes non-Kafka clients by their first bytes, which would otherwise be reported as a meaningless request size.

/// A protocol other than Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ForeignProtocol {
    /// The URL is not logged, because it may contain a secret.
    #[error("received an HTTP request, but this port serves only the Kafka protocol")]
    Http,
    #[error(
        "received a TLS handshake on a listener without TLS. Set security.protocol=PLAINTEXT in the client"
    )]
    Tls,
    #[error("received plain text {0:?}, but this port serves only the Kafka protocol")]
    Text(String),
}

/// The most characters of plain text that are logged.
const SHOWN_MAX: usize = 24;

const METHODS: &[&[u8]] = &[
    b"GET ",
    b"HEAD ",
    b"POST ",
    b"PUT ",
    b"DELETE ",
    b"OPTIONS ",
    b"CONNECT ",
    b"PATCH ",
    b"TRACE ",
    b"PRI ",
];

impl ForeignProtocol {
    /// The protocol of `bytes`, which failed to parse as a Kafka request.
    pub(super) fn of(bytes: &[u8]) -> Option<ForeignProtocol> {
        if METHODS.iter().any(|method| bytes.starts_with(method)) {
            return Some(ForeignProtocol::Http);
        }
        // A TLS handshake record, from SSL 3.0 to TLS 1.3.
        if let [22, 3, 0..=4, ..] = bytes {
            return Some(ForeignProtocol::Tls);
        }
        let shown = &bytes[..bytes.len().min(SHOWN_MAX)];
        let is_text = |byte: &u8| matches!(byte, b'\t' | b'\n' | b'\r' | b' '..=b'~');
        (!shown.is_empty() && shown.iter().all(is_text))
            .then(|| ForeignProtocol::Text(String::from_utf8_lossy(shown).trim_end().to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_protocol_is_recognized_by_its_first_bytes() {
        let hello = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
        assert_eq!(ForeignProtocol::of(b"GET /metrics?token=x HTTP/1.1\r\n"), Some(ForeignProtocol::Http));
        assert_eq!(ForeignProtocol::of(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), Some(ForeignProtocol::Http));
        assert_eq!(ForeignProtocol::of(hello), Some(ForeignProtocol::Tls));
        assert_eq!(ForeignProtocol::of(b"hi\r\n"), Some(ForeignProtocol::Text("hi".into())));
        let long =
            ForeignProtocol::of(&[b"say \"\n\" ".as_slice(), &[b'x'; 500]].concat()).unwrap().to_string();
        assert!(long.contains(r#""say \"\n\" xxx"#) && long.len() < 120, "{long}");
    }

    #[test]
    fn kafka_requests_and_noise_are_not_taken_for_a_foreign_protocol() {
        for bytes in
            [&b""[..], b"\x00\x00\x00\x10\x00\x12\x00\x03", b"\x7f\xff\xff\xff\x00", b"text\x00", b"\xc3\xa9"]
        {
            assert_eq!(ForeignProtocol::of(bytes), None, "{}", bytes.escape_ascii());
        }
    }
}
