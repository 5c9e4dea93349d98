//! The key that identifies a share partition.

use std::fmt;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::format::topic_id;
use uuid::Uuid;

/// A group with a partition of a topic. It is displayed as Kafka's coordinator key, `group:topicId:partition`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ShareKey {
    pub group: StrBytes,
    pub topic: Uuid,
    pub partition: i32,
}

impl ShareKey {
    /// Parses a key of FindCoordinator. The group id may contain colons.
    pub fn parse(text: &str) -> Option<ShareKey> {
        let (rest, partition) = text.trim_end_matches(':').rsplit_once(':')?;
        let (group, topic) = rest.rsplit_once(':').filter(|(group, _)| !group.trim().is_empty())?;
        Some(ShareKey {
            group: StrBytes::from_string(group.to_owned()),
            topic: topic_id::parse(topic).ok()?,
            partition: partition.parse().ok()?,
        })
    }

    /// A copy that does not keep the buffer of a request alive.
    pub(super) fn detached(&self) -> ShareKey {
        ShareKey { group: StrBytes::from_string(self.group.to_string()), ..*self }
    }
}

impl fmt::Display for ShareKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}:{}", self.group.as_str(), topic_id::format(self.topic), self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_id_may_contain_colons() {
        let text = "a:b:AAAAAAAAAAAAAAAAAAAABw:3";
        let key = ShareKey { group: "a:b".into(), topic: Uuid::from_u128(7), partition: 3 };
        assert_eq!(key.to_string(), text);
        assert_eq!(ShareKey::parse(text), Some(key));
    }

    #[test]
    fn a_malformed_key_is_refused() {
        let id = "AAAAAAAAAAAAAAAAAAAABw";
        let texts =
            [String::new(), "g:0".into(), "g:orders:0".into(), format!(" :{id}:0"), format!("g:{id}:x")];
        for text in texts {
            assert_eq!(ShareKey::parse(&text), None, "{text}");
        }
    }
}
