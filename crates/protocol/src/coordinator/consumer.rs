//! The consumer protocol: the subscriptions and assignments that members of a group of type `consumer` exchange.
//!
//! ```text
//! subscription  version int16 | topics: string array | fields of later versions
//! assignment    version int16 | topics: (name string | partitions int32 array) array | user data nullable bytes
//! ```
//! Source: Kafka's `ConsumerProtocolSubscription.json` and `ConsumerProtocolAssignment.json`.

use crate::wire::{Reader, WireError};

/// The partitions that a member is assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment<'a> {
    /// Topic and partition index, in stored order.
    pub partitions: Vec<(&'a str, i32)>,
    /// The assignor's own data.
    pub user_data: Option<&'a [u8]>,
}

impl<'a> Assignment<'a> {
    /// # Errors
    /// When the bytes are not an assignment.
    pub fn decode(bytes: &'a [u8]) -> Result<Assignment<'a>, WireError> {
        let mut reader = Reader::new(bytes, false);
        let _version = reader.i16()?;
        let mut partitions = Vec::new();
        for _ in 0..reader.count()? {
            let topic = reader.string()?;
            for _ in 0..reader.count()? {
                partitions.push((topic, reader.i32()?));
            }
        }
        Ok(Assignment { partitions, user_data: reader.nullable_bytes()? })
    }
}

/// The topics in a member's subscription, or None if `metadata` is not a subscription.
pub fn subscribed_topics(metadata: &[u8]) -> Option<Vec<String>> {
    read(metadata).ok().flatten()
}

fn read(metadata: &[u8]) -> Result<Option<Vec<String>>, WireError> {
    let mut reader = Reader::new(metadata, false);
    if reader.take(2)?[0] & 0x80 != 0 {
        return Ok(None);
    }
    let Some(count) = reader.nullable_count()? else { return Ok(None) };
    let mut topics = Vec::new();
    for _ in 0..count {
        let Some(topic) = reader.nullable_string()? else { return Ok(None) };
        topics.push(topic.to_owned());
    }
    Ok(Some(topics))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscribed_topics_are_decoded_and_malformed_metadata_gives_none() {
        assert_eq!(
            subscribed_topics(b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\0\0\0\0"),
            Some(vec!["a".to_owned(), "bc".to_owned()])
        );
        assert_eq!(subscribed_topics(b"\0\0\0\0\0\0\xff\xff\xff\xff"), Some(vec![]));
        for nonsense in
            [&b""[..], b"\0", b"\0\x01\x7f\xff\xff\xff", b"\xff\xff\0\0\0\0", b"\0\0\0\0\0\x01\0\x09a"]
        {
            assert_eq!(subscribed_topics(nonsense), None, "{nonsense:?}");
        }
    }
}
