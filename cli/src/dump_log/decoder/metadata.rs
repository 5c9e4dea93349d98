//! Formats the records of `__cluster_metadata` as the JSON that Kafka's tool prints.
//!
//! For a record that cannot be decoded, an error is printed instead of its JSON, and the dump continues.

use thalweg_messages::metadata::{ReadError, Record};
use thalweg_protocol::wire::{Reader, WireError};

/// Reads a field and prints it.
type Field = fn(&mut Reader<'_>) -> Result<String, WireError>;

const INT8: Field = |reader| Ok(reader.i8()?.to_string());
const INT16: Field = |reader| Ok(reader.i16()?.to_string());
const TEXT: Field = |reader| Ok(serde_json::Value::from(reader.nullable_string()?).to_string());

/// A record of Kafka 3.2 that later releases have dropped, or changed without a new version.
struct OldRecord {
    key: u32,
    name: &'static str,
    fields: &'static [(&'static str, Field)],
}

const OLD_RECORDS: [OldRecord; 3] = [
    OldRecord {
        key: 6,
        name: "ACCESS_CONTROL_RECORD",
        fields: &[
            ("resourceType", INT8),
            ("resourceName", TEXT),
            ("patternType", INT8),
            ("principal", TEXT),
            ("host", TEXT),
            ("operation", INT8),
            ("permissionType", INT8),
        ],
    },
    OldRecord {
        key: 12,
        name: "FEATURE_LEVEL_RECORD",
        fields: &[("name", TEXT), ("minFeatureLevel", INT16), ("maxFeatureLevel", INT16)],
    },
    OldRecord { key: 16, name: "REMOVE_FEATURE_LEVEL_RECORD", fields: &[("name", TEXT)] },
];

/// The JSON of the record in `value`, which is at `offset` in its log.
pub fn text(offset: i64, value: &[u8]) -> String {
    match Record::read_versioned(value) {
        Ok((record, version)) => framed(record.record_type().name, version, &record.to_json(version)),
        Err(error) => old_json(value)
            .unwrap_or_else(|| format!("Error at {offset}, skipping. {}", failure(value, error))),
    }
}

fn framed(name: &str, version: i16, data: &str) -> String {
    format!("{{\"type\":\"{name}\",\"version\":{version},\"data\":{data}}}")
}

/// Reads the frame up to the record type. Returns the type, and a reader positioned at the version.
fn frame(value: &[u8]) -> Result<(u32, Reader<'_>), WireError> {
    let mut reader = Reader::new(value, true);
    reader.unsigned_varint()?;
    Ok((reader.unsigned_varint()?, reader))
}

fn old_json(value: &[u8]) -> Option<String> {
    let (key, mut reader) = frame(value).ok().filter(|_| value.first() == Some(&1))?;
    let record = OLD_RECORDS.iter().find(|record| record.key == key)?;
    reader.unsigned_varint().ok().filter(|version| *version == 0)?;
    let fields =
        record.fields.iter().map(|(name, read)| Some(format!("\"{name}\":{}", read(&mut reader).ok()?)));
    let fields = fields.collect::<Option<Vec<_>>>()?.join(",");
    reader.skip_tags().ok()?;
    (reader.left() == 0).then(|| framed(record.name, 0, &format!("{{{fields}}}")))
}

/// The message of Kafka's tool for a record that cannot be decoded.
fn failure(value: &[u8], error: ReadError) -> String {
    match (error, frame(value).map(|(key, _)| key)) {
        (ReadError::FrameVersion(version), _) => format!(
            "Could not deserialize metadata record due to unknown frame version {version}(only frame version 1 is supported)"
        ),
        (_, Err(error)) => format!("Error while reading the record's frame: {error}"),
        (ReadError::UnknownType { .. }, Ok(key)) => {
            format!("org.apache.kafka.common.errors.UnsupportedVersionException: Unknown metadata id {key}")
        }
        (ReadError::TrailingBytes { bytes, .. }, Ok(key)) => {
            format!("Found {bytes} byte(s) of garbage after {key}")
        }
        (error, Ok(key)) => format!("Failed to deserialize record with type {key}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_printed_as_in_kafka() {
        // Records that a Kafka 3.2.0 controller wrote: a topic, and its partition on broker 1.
        let topic = [&[1, 2, 0, 4][..], b"foo", &[0; 15], &[7, 0]].concat();
        assert_eq!(
            text(5, &topic),
            "{\"type\":\"TOPIC_RECORD\",\"version\":0,\"data\":{\"name\":\"foo\",\"topicId\":\"AAAAAAAAAAAAAAAAAAAABw\"}}"
        );
        let config = [&[1, 4, 0, 2, 2][..], b"t", &[2], b"n", &[0, 0]].concat();
        assert_eq!(
            text(5, &config),
            "{\"type\":\"CONFIG_RECORD\",\"version\":0,\"data\":{\"resourceType\":2,\"resourceName\":\"t\",\"name\":\"n\",\"value\":null}}"
        );
    }

    #[test]
    fn logs_of_real_controllers_are_printed_as_by_kafkas_tool() {
        for version in ["3.9.1", "4.4.0"] {
            let folder =
                format!("{}/../broker/kraft/tests/fixtures/kafka-{version}", env!("CARGO_MANIFEST_DIR"));
            let log = std::fs::read(format!("{folder}/00000000000000000000.log")).unwrap();
            let mut batches = thalweg_protocol::batch::BatchHeaderWalker::checked(&log);
            let batches = std::iter::from_fn(|| batches.next_view()).map(|batch| batch.unwrap().1);
            let records =
                batches.filter(|batch| !batch.is_control()).flat_map(|batch| batch.records().unwrap());
            let ours: Vec<String> = records.map(|record| text(0, record.unwrap().value.unwrap())).collect();
            let theirs = std::fs::read_to_string(format!("{folder}/records.jsonl")).unwrap();
            assert_eq!(ours, theirs.lines().collect::<Vec<_>>());
        }
    }

    #[test]
    fn tagged_fields_are_printed_in_schema_order_unless_they_have_the_default() {
        let mut change = vec![1, 5, 0];
        change.extend(3i32.to_be_bytes());
        change.extend([0; 16]);
        change.extend([2, 1, 4, 0, 0, 0, 9, 5, 1, 0xff]);
        assert_eq!(
            text(0, &change),
            "{\"type\":\"PARTITION_CHANGE_RECORD\",\"version\":0,\"data\":{\"partitionId\":3,\"topicId\":\"AAAAAAAAAAAAAAAAAAAAAA\",\"leader\":9}}"
        );
    }

    #[test]
    fn a_layout_that_changed_without_a_version_is_detected_by_its_length() {
        let new = [&[1, 12, 0, 2][..], b"f", &[0, 3, 0]].concat();
        assert!(text(0, &new).ends_with("{\"name\":\"f\",\"featureLevel\":3}}"));
        let old = [&[1, 12, 0, 2][..], b"f", &[0, 1, 0, 3, 0]].concat();
        assert!(text(0, &old).ends_with("{\"name\":\"f\",\"minFeatureLevel\":1,\"maxFeatureLevel\":3}}"));
    }

    #[test]
    fn an_undecodable_record_is_reported_with_its_offset() {
        assert!(text(8, &[1, 99, 0]).starts_with("Error at 8, skipping. "));
        assert!(text(8, &[2]).contains("unknown frame version 2"));
        assert!(text(8, &[]).contains("Error at 8"));
        let long = [&[1, 9, 0][..], &[0; 17], &[5]].concat();
        assert!(text(8, &long).contains("Found 1 byte(s) of garbage after 9"));
    }
}
