//! Keeps clients from writing to `__remote_log_metadata`. It is no internal topic in Kafka's sense, because brokers write to it
//! with Produce. As for internal topics, the client id decides: that prevents accidents, and only ACLs stop an attacker.

use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC;

/// Why a client's records are refused.
pub(super) const BROKERS_ONLY: &str = "only brokers may write to __remote_log_metadata, because another record could make remote segments unreadable";

/// The start of the client id of a Kafka broker's producer (`TopicBasedRemoteLogMetadataManagerConfig`).
const KAFKA_PREFIX: &[u8] = b"__remote_log_metadata_client_";

/// A Thalweg broker's client id is this and its id.
const THALWEG_PREFIX: &[u8] = b"broker-";

/// Whether `topic` is the list of remote segments, and the client is no broker.
#[inline]
pub(super) fn refuses(topic: &str, client_id: &[u8]) -> bool {
    topic == REMOTE_LOG_METADATA_TOPIC && !is_broker(client_id)
}

fn is_broker(client_id: &[u8]) -> bool {
    let is_number = |id: &[u8]| !id.is_empty() && id.iter().all(u8::is_ascii_digit);
    client_id.starts_with(KAFKA_PREFIX) || client_id.strip_prefix(THALWEG_PREFIX).is_some_and(is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_of_both_kinds_may_write_to_the_list_and_anybody_to_other_topics() {
        for id in ["broker-12", "__remote_log_metadata_client_3_producer"] {
            assert!(!refuses(REMOTE_LOG_METADATA_TOPIC, id.as_bytes()), "{id}");
        }
        for id in ["", "console-producer", "broker-", "broker-feed"] {
            assert!(
                refuses(REMOTE_LOG_METADATA_TOPIC, id.as_bytes()) && !refuses("t", id.as_bytes()),
                "{id}"
            );
        }
    }
}
