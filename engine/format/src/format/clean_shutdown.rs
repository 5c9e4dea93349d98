//! `.kafka_cleanshutdown`, the marker of a clean shutdown.
//!
//! It is empty up to Kafka 3.6. Later it is a JSON object with the broker epoch, by which a KRaft controller
//! distinguishes a restart from a crash (KIP-966). Kafka ignores unknown fields, so Thalweg adds one to
//! recognize its own marker.

/// Name of the file in a log directory.
pub const FILE_NAME: &str = ".kafka_cleanshutdown";

/// The epoch of a broker that has not registered, or has crashed.
pub const NO_BROKER_EPOCH: i64 = -1;

const WRITER: &str = "\"thalweg\"";

/// The content of a non-empty marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanShutdown {
    pub broker_epoch: i64,
    /// Whether Kafka wrote the marker, and not Thalweg.
    pub is_written_by_kafka: bool,
}

/// Encodes Thalweg's marker.
pub fn encode(broker_epoch: i64) -> Vec<u8> {
    format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch},\"writer\":{WRITER}}}").into_bytes()
}

/// Decodes a marker. None if it is empty or malformed; as in Kafka, that only means that the broker epoch is unknown.
pub fn decode(bytes: &[u8]) -> Option<CleanShutdown> {
    let fields = str::from_utf8(bytes).ok()?.trim().strip_prefix('{')?.strip_suffix('}')?;
    let value = |name: &str| {
        let mut pairs = fields.split(',').filter_map(|field| field.split_once(':'));
        pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
    };
    let broker_epoch = value("\"brokerEpoch\"")?.parse().ok()?;
    Some(CleanShutdown { broker_epoch, is_written_by_kafka: value("\"writer\"") != Some(WRITER) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn reads_what_kafka_wrote() {
        let expected = Some(CleanShutdown { broker_epoch: 29, is_written_by_kafka: true });
        assert_eq!(decode(br#"{"version":0,"brokerEpoch":29}"#), expected);
        assert_eq!(decode(b"{ \"brokerEpoch\" : 29, \"version\" : 0 }\r\n"), expected);
    }

    #[test]
    fn an_empty_or_torn_marker_has_no_epoch() {
        for bytes in [&b""[..], br#"{"version":0,"brokerEpoch":2"#, br#"{"version":0,"brokerEpoch":null}"#] {
            assert_eq!(decode(bytes), None);
        }
    }

    proptest! {
        #[test]
        fn round_trip(broker_epoch: i64) {
            prop_assert_eq!(decode(&encode(broker_epoch)), Some(CleanShutdown { broker_epoch, is_written_by_kafka: false }));
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in "\\{(\"brokerEpoch\"|[:,\"0-9 -]|\\PC){0,12}\\}") {
            let _ = decode(text.as_bytes());
        }
    }
}
