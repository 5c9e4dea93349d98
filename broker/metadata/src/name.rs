//! Validates topic names, with Kafka's messages.

use thalweg_engine_core::format::names::{self, IllegalTopicName};

use crate::dialect::ErrorMessage;

/// The name of the metadata log's topic. No client may create it.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// The directory of a standalone broker's metadata log, and of a KRaft node's.
pub const METADATA_LOG: &str = "__cluster_metadata-0";

/// Validates a topic name.
///
/// # Errors
/// Kafka's message (`Topic.validate`).
pub fn check_topic_name(name: &str) -> Result<(), ErrorMessage> {
    const LEGAL: &str = "ASCII alphanumerics, '.', '_' and '-'";
    names::check_topic_name(name).map_err(|illegal| match illegal {
        IllegalTopicName::Empty => ErrorMessage::new(
            "Topic name is illegal, it can't be empty",
            "Topic name is invalid: the empty string is not allowed",
        ),
        IllegalTopicName::Dots => ErrorMessage::new(
            "Topic name cannot be \".\" or \"..\"",
            format!("Topic name is invalid: '{name}' is not allowed"),
        ),
        IllegalTopicName::TooLong => ErrorMessage::new(
            format!("Topic name is illegal, it can't be longer than 249 characters, Topic name: {name}"),
            format!(
                "Topic name is invalid: the length of '{name}' is longer than the max allowed length 249"
            ),
        ),
        IllegalTopicName::Character => ErrorMessage::new(
            format!("Topic name \"{name}\" is illegal, it contains a character other than {LEGAL}"),
            format!("Topic name is invalid: '{name}' contains one or more characters other than {LEGAL}"),
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_messages_match_kafka() {
        let why = |name: &str| check_topic_name(name).unwrap_err().to_string();
        assert_eq!(why(""), "Topic name is illegal, it can't be empty");
        assert_eq!(why(".."), "Topic name cannot be \".\" or \"..\"");
        assert_eq!(
            why("bad name!"),
            "Topic name \"bad name!\" is illegal, it contains a character other than ASCII alphanumerics, '.', '_' and '-'"
        );
        assert!(
            why(&"a".repeat(250))
                .starts_with("Topic name is illegal, it can't be longer than 249 characters")
        );
        assert!(check_topic_name(&"a".repeat(249)).is_ok());
    }
}
