//! Records of `__consumer_offsets` and `__share_group_state` as the JSON of Kafka 4's tools.

use std::ops::RangeInclusive;

use thalweg_messages::CodecError;
use thalweg_messages::record::{self, RecordCodec};

use super::CoordinatorRecordError;

/// The record types of one internal topic.
pub type Topic = &'static [RecordCodec];

struct Json {
    kind: i16,
    key: String,
    /// The value's version and JSON; `None` for a tombstone.
    value: Option<(i16, String)>,
}

/// Decodes a record. Returns `None` for a record type that `topic` does not have.
fn decode(topic: Topic, key: &[u8], value: Option<&[u8]>) -> Result<Option<Json>, CodecError> {
    let kind = record::prefix(key)?;
    let Some(codec) = RecordCodec::find(topic, kind) else { return Ok(None) };
    let value = match value {
        Some(value) => Some((record::prefix(value)?, (codec.value_json)(value)?)),
        None => None,
    };
    Ok(Some(Json { kind, key: (codec.key_json)(key)?, value }))
}

/// Key and payload as `kafka-dump-log.sh` shows them. A record that cannot be read is reported in place of its key.
pub fn dump(topic: Topic, offset: i64, key: &[u8], value: Option<&[u8]>) -> (String, Option<String>) {
    match decode(topic, key, value) {
        Ok(Some(Json { kind, key, value })) => {
            let value = value.map(|(version, data)| format!(r#"{{"version":"{version}","data":{data}}}"#));
            (
                format!(r#"{{"type":"{kind}","data":{key}}}"#),
                Some(value.unwrap_or_else(|| "<DELETE>".to_owned())),
            )
        }
        Ok(None) => {
            let kind = record::prefix(key).unwrap_or_default();
            (format!("Unknown record type {kind} at offset {offset}, skipping."), None)
        }
        Err(error) => (format!("Error at offset {offset}, skipping. {error}"), None),
    }
}

/// The output of a console formatter for the record types `kinds`, without a line break; nothing for other types.
///
/// # Errors
/// When a record of these types is malformed.
pub fn format(
    topic: Topic,
    kinds: &RangeInclusive<i16>,
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<Option<String>, CoordinatorRecordError> {
    if !kinds.contains(&record::prefix(key)?) {
        return Ok(None);
    }
    Ok(decode(topic, key, value)?.map(|Json { kind, key, value }| {
        let value = value.map(|(version, data)| format!(r#"{{"version":{version},"data":{data}}}"#));
        format!(r#"{{"key":{{"type":{kind},"data":{key}}},"value":{}}}"#, value.as_deref().unwrap_or("null"))
    }))
}

#[cfg(test)]
mod tests {
    use thalweg_messages::record::CONSUMER_OFFSETS;

    use super::*;

    /// Type 11, the epoch of share group `g`.
    const KEY: &[u8] = &[0, 11, 0, 1, b'g'];
    const VALUE: &[u8] = &[0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 7, 0];

    #[test]
    fn dump_log_quotes_type_and_version_and_the_formatters_do_not() {
        let (key, value) = dump(CONSUMER_OFFSETS, 5, KEY, Some(VALUE));
        assert_eq!(key, r#"{"type":"11","data":{"groupId":"g"}}"#);
        assert_eq!(value.unwrap(), r#"{"version":"0","data":{"epoch":2,"metadataHash":7}}"#);
        assert_eq!(dump(CONSUMER_OFFSETS, 5, KEY, None).1.unwrap(), "<DELETE>");
        let formatted = |kinds| format(CONSUMER_OFFSETS, &kinds, KEY, None).unwrap();
        assert_eq!(formatted(10..=15).unwrap(), r#"{"key":{"type":11,"data":{"groupId":"g"}},"value":null}"#);
        assert_eq!(formatted(0..=1), None);
    }

    #[test]
    fn an_unreadable_record_is_reported_with_its_offset() {
        let unknown = dump(CONSUMER_OFFSETS, 5, &[0, 99], None);
        assert_eq!(unknown, ("Unknown record type 99 at offset 5, skipping.".into(), None));
        for length in 0..VALUE.len() {
            let (key, _) = dump(CONSUMER_OFFSETS, 5, KEY, Some(&VALUE[..length]));
            assert!(key.starts_with("Error at offset 5, skipping. "), "{key}");
        }
    }
}
