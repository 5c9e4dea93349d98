//! The cluster-wide broker key that holds a topic's `durability` under KRaft controllers.
//!
//! Kafka's controllers refuse topic keys that they do not know, and store any broker key. The key has the topic's id, so a later
//! topic of the same name does not inherit it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use uuid::Uuid;

/// The part of the key before the topic id.
pub const PREFIX: &str = "thalweg.topic.durability.";

/// The key of a topic. The id is spelled as `kafka-topics.sh --describe` prints it.
pub fn of(topic: Uuid) -> String {
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(topic.as_bytes()))
}

/// The topic that `key` belongs to, if it is such a key.
pub fn topic(key: &str) -> Option<Uuid> {
    Uuid::from_slice(&URL_SAFE_NO_PAD.decode(key.strip_prefix(PREFIX)?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_has_exactly_one_key() {
        let id = Uuid::from_u128(1);
        assert_eq!(of(id), "thalweg.topic.durability.AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(topic(&of(id)), Some(id));
        for other in ["AAAAAAAAAAAAAAAAAAAAAR", "AAAAAAAAAAAAAAAAAAAAAQ==", "orders", ""] {
            assert_eq!(topic(&format!("{PREFIX}{other}")), None, "{other}");
        }
        assert_eq!(topic("durability"), None);
    }
}
