//! `meta.properties`, one per log directory: which broker of which cluster the directory belongs to.
//!
//! A Java properties file. Version 0 is written by brokers with ZooKeeper (`broker.id`,
//! `cluster.id`), version 1 by KRaft brokers (`node.id`, `cluster.id`, both required; `directory.id` from
//! Kafka 3.7 on). Kafka puts a comment with the date at the top; we leave the date out, so that the same
//! properties are the same bytes.

use super::java_properties::{self, Property};
use super::{Malformed, checkpoint::excerpt, topic_id};
use uuid::Uuid;

const FORMAT: &str = "meta.properties";

/// Name of the file in a log directory.
pub const FILE_NAME: &str = "meta.properties";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetaProperties {
    pub version: MetaVersion,
    /// The cluster id, which version 1 requires.
    pub cluster_id: Option<String>,
    /// `broker.id` in version 0, `node.id` in version 1, where it is required. At least 0.
    pub node_id: Option<i32>,
    /// The log directory's id (KIP-858).
    pub directory_id: Option<Uuid>,
}

/// The file's version, which shows the kind of broker that wrote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaVersion {
    /// Version 0, of a broker with ZooKeeper.
    ZooKeeper,
    /// Version 1, of a KRaft broker.
    KRaft,
}

impl MetaVersion {
    fn number(self) -> i32 {
        match self {
            Self::ZooKeeper => 0,
            Self::KRaft => 1,
        }
    }

    fn node_key(self) -> &'static str {
        match self {
            Self::ZooKeeper => "broker.id",
            Self::KRaft => "node.id",
        }
    }
}

/// Encodes the file, without a date comment.
pub fn encode(properties: &MetaProperties) -> Vec<u8> {
    let mut out = String::from("#\n");
    let mut put = |key: &str, value: &str| {
        out.push_str(key);
        out.push('=');
        java_properties::escape(value, &mut out);
        out.push('\n');
    };
    if let Some(id) = properties.node_id {
        put(properties.version.node_key(), &id.to_string());
    }
    if let Some(id) = properties.directory_id {
        put("directory.id", &topic_id::format(id));
    }
    put("version", &properties.version.number().to_string());
    if let Some(id) = &properties.cluster_id {
        put("cluster.id", id);
    }
    out.into_bytes()
}

/// Decodes the file. As in Kafka, unknown keys are ignored, and the last value of a repeated key wins.
pub fn decode(bytes: &[u8]) -> Result<MetaProperties, Malformed> {
    let mut found = java_properties::decode(bytes)?;
    // A manual edit may leave trailing whitespace, which no valid value has.
    found.iter_mut().for_each(|property| property.value = property.value.trim().to_owned());
    let last = |key: &str| found.iter().rev().find(|property| property.key == key);
    let version = match last("version") {
        None => MetaVersion::ZooKeeper,
        Some(property) => match property.value.as_str() {
            "0" => MetaVersion::ZooKeeper,
            "1" => MetaVersion::KRaft,
            _ => return Err(expected(property, "version 0 or 1")),
        },
    };
    let parse_node_id = |property: &Property| {
        let id = property.value.parse().ok().filter(|id| *id >= 0);
        id.ok_or_else(|| expected(property, "a node id, at least 0"))
    };
    let parse_directory_id =
        |property: &Property| topic_id::parse(&property.value).map_err(|it| expected(property, it.expected));
    let node_id = last(version.node_key()).map(parse_node_id).transpose()?;
    let directory_id = last("directory.id").map(parse_directory_id).transpose()?;
    let cluster_id = last("cluster.id").map(|property| property.value.clone());
    if version == MetaVersion::KRaft {
        let missing =
            |key: &str| Malformed::line(FORMAT, 1, format!("`{key}` with version 1"), "no such key");
        node_id.ok_or_else(|| missing("node.id"))?;
        cluster_id.as_ref().ok_or_else(|| missing("cluster.id"))?;
    }
    Ok(MetaProperties { version, cluster_id, node_id, directory_id })
}

fn expected(property: &Property, what: impl Into<String>) -> Malformed {
    Malformed::line(FORMAT, property.line, what, excerpt(&format!("{}={}", property.key, property.value)))
}

/// Whether the file has a date comment, which shows that Kafka wrote it. With ZooKeeper, Kafka does so at
/// every startup.
pub fn has_date_comment(bytes: &[u8]) -> bool {
    bytes.split(|byte| matches!(byte, b'\n' | b'\r')).any(|line| line.len() > 1 && line.starts_with(b"#"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const KAFKAS: &[u8] = include_bytes!("../../../tests/fixtures/kafka-3.2.0/log-dir/meta.properties");
    const KRAFT_3_2: &[u8] =
        b"#\n#Sun Nov 22 18:39:03 UTC 2026\nnode.id=0\nversion=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n";
    const KRAFT_4_1: &[u8] = b"#\n#Sun Nov 22 18:39:05 UTC 2026\nnode.id=0\ndirectory.id=F0IWB2FASWqXX--cVHmhvg\nversion=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n";

    /// Removes the date comment, which is line 2.
    fn undated(file: &[u8]) -> Vec<u8> {
        let lines: Vec<_> = file.split_inclusive(|byte| *byte == b'\n').collect();
        [&lines[..1], &lines[2..]].concat().concat()
    }

    #[test]
    fn reads_and_writes_what_kafka_wrote() {
        let with_zookeeper = decode(KAFKAS).unwrap();
        let expected = MetaProperties {
            version: MetaVersion::ZooKeeper,
            cluster_id: Some("WoTaCXKwT-eXE9cREaFUlw".into()),
            node_id: Some(0),
            directory_id: None,
        };
        assert_eq!(with_zookeeper, expected);
        for file in [KAFKAS, KRAFT_3_2, KRAFT_4_1] {
            assert_eq!(encode(&decode(file).unwrap()), undated(file));
            assert!(has_date_comment(file) && !has_date_comment(&undated(file)));
        }
        let directory = decode(KRAFT_4_1).unwrap().directory_id.unwrap();
        assert_eq!(topic_id::format(directory), "F0IWB2FASWqXX--cVHmhvg");
    }

    #[test]
    fn accepts_the_java_properties_syntax() {
        let file = b"! note\r\n  version : 0 \nbroker.id 7 \ncluster.id=a\\=\\u00e9\\\r\n   b\nunknown\n";
        let properties = decode(file).unwrap();
        assert_eq!((properties.node_id, properties.cluster_id.as_deref()), (Some(7), Some("a=éb")));
    }

    #[test]
    fn errors_give_the_line_and_the_expected_value() {
        let error = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(
            error(b"#\nversion=2\n"),
            "malformed meta.properties at line 2: expected version 0 or 1, found \"version=2\""
        );
        assert!(error(b"broker.id=x\n").contains("line 1: expected a node id"));
        assert!(error(b"version=1\ncluster.id=x\n").contains("expected `node.id` with version 1"));
        assert!(error(b"version=1\nnode.id=1\n").contains("expected `cluster.id` with version 1"));
        assert!(error(b"directory.id=short\n").contains("22 base64url characters"));
    }

    proptest! {
        #[test]
        fn round_trip(kraft: bool, id in 0i32.., cluster in "\\S{0,20}", directory: Option<u128>) {
            let properties = MetaProperties {
                version: if kraft { MetaVersion::KRaft } else { MetaVersion::ZooKeeper },
                cluster_id: Some(cluster),
                node_id: Some(id),
                directory_id: directory.map(Uuid::from_u128),
            };
            prop_assert_eq!(decode(&encode(&properties)).unwrap(), properties);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            let _ = decode(&bytes);
        }
    }
}
