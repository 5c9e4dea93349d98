//! `__consumer_offsets`: committed offsets and the members of groups.

use thalweg_protocol::coordinator::consumer::Assignment;
use thalweg_protocol::coordinator::group::{GroupValue, Key, MemberValue, OffsetValue};

use super::scala::{java_hash, sort_by_hash};
use super::{CoordinatorRecordError, topic_partition};

const UNKNOWN_GROUP_VERSION: &str = "Unknown group metadata message version";

/// Whether a key's record type is newer than those of offsets and classic groups.
pub fn is_newer_type(key: &[u8]) -> bool {
    key.first_chunk().is_some_and(|kind| i16::from_be_bytes(*kind) > 2)
}

fn decode_key(bytes: &[u8]) -> Result<Key<'_>, CoordinatorRecordError> {
    Key::decode(bytes).map_err(|error| CoordinatorRecordError::new(error, UNKNOWN_GROUP_VERSION))
}

fn decode_offset(bytes: &[u8]) -> Result<OffsetValue<'_>, CoordinatorRecordError> {
    OffsetValue::decode(bytes)
        .map_err(|error| CoordinatorRecordError::new(error, "Unknown offset message version"))
}

/// Decodes a group's value, and sorts the members in the order in which Kafka prints them.
fn decode_group(bytes: &[u8]) -> Result<GroupValue<'_>, CoordinatorRecordError> {
    let mut group = GroupValue::decode(bytes)
        .map_err(|error| CoordinatorRecordError::new(error, UNKNOWN_GROUP_VERSION))?;
    sort_by_hash(&mut group.members, |member| java_hash(member.member_id));
    Ok(group)
}

/// The output line of `OffsetsMessageFormatter`; `None` for a record that is not a committed offset.
///
/// # Errors
/// If the record is malformed, or its type or version is unknown.
pub fn format_offset(key: &[u8], value: Option<&[u8]>) -> Result<Option<String>, CoordinatorRecordError> {
    let Key::Offset { group, topic, partition } = decode_key(key)? else { return Ok(None) };
    let text = match value {
        None => "NULL".to_owned(),
        Some(value) => {
            let OffsetValue { offset, leader_epoch, metadata, commit_ms, expire_ms } = decode_offset(value)?;
            let leader_epoch = match leader_epoch {
                -1 => "Optional.empty".to_owned(),
                epoch => format!("Optional[{epoch}]"),
            };
            let expire =
                expire_ms.filter(|at| *at != -1).map_or("None".to_owned(), |at| format!("Some({at})"));
            format!(
                "OffsetAndMetadata(offset={offset}, leaderEpoch={leader_epoch}, metadata={metadata}, \
                 commitTimestamp={commit_ms}, expireTimestamp={expire})"
            )
        }
    };
    Ok(Some(format!("[{group},{topic},{partition}]::{text}\n")))
}

/// The output line of `GroupMetadataMessageFormatter`; `None` for a record that is not group metadata.
///
/// # Errors
/// If the record is malformed, or its type or version is unknown.
pub fn format_group(key: &[u8], value: Option<&[u8]>) -> Result<Option<String>, CoordinatorRecordError> {
    let Key::Group { group: id } = decode_key(key)? else { return Ok(None) };
    let text = match value {
        None => "NULL".to_owned(),
        Some(value) => group_text(id, &decode_group(value)?),
    };
    Ok(Some(format!("{id}::{text}\n")))
}

fn group_text(id: &str, group: &GroupValue<'_>) -> String {
    let state = if group.members.is_empty() { "Empty" } else { "Stable" };
    let members: Vec<String> = group
        .members
        .iter()
        .map(|member| format!("{} -> {}", member.member_id, member_text(member, group.protocol)))
        .collect();
    format!(
        "GroupMetadata(groupId={id}, generation={}, protocolType=Some({}), currentState={state}, members=HashMap({}))",
        group.generation,
        group.protocol_type,
        members.join(", ")
    )
}

fn member_text(member: &MemberValue<'_>, protocol: Option<&str>) -> String {
    let instance = member.instance_id.map_or("None".to_owned(), |instance| format!("Some({instance})"));
    format!(
        "MemberMetadata(memberId={}, groupInstanceId={instance}, clientId={}, clientHost={}, sessionTimeoutMs={}, \
         rebalanceTimeoutMs={}, supportedProtocols=List({}))",
        member.member_id,
        member.client_id,
        member.client_host,
        member.session_timeout_ms,
        member.rebalance_timeout_ms,
        protocol.unwrap_or("null")
    )
}

/// Key and value as `kafka-dump-log.sh --offsets-decoder` shows them.
///
/// # Errors
/// If the record is malformed, or its type or version is unknown.
pub fn dump(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(String, String), CoordinatorRecordError> {
    let key = key.ok_or(CoordinatorRecordError::Missing(
        "Failed to decode message using offset topic decoder (message had a missing key)",
    ))?;
    match decode_key(key)? {
        Key::Offset { group, topic, partition } => {
            let key = format!("offset_commit::group={group},partition={}", topic_partition(topic, partition));
            let value = match value.map(decode_offset).transpose()? {
                None => "<DELETE>".to_owned(),
                Some(OffsetValue { offset, metadata: "", .. }) => format!("offset={offset}"),
                Some(OffsetValue { offset, metadata, .. }) => format!("offset={offset},metadata={metadata}"),
            };
            Ok((key, value))
        }
        Key::Group { group } => {
            let key = format!("group_metadata::group={group}");
            let value = match value.map(decode_group).transpose()? {
                None => "<DELETE>".to_owned(),
                Some(group) => dump_group(&group)?,
            };
            Ok((key, value))
        }
    }
}

fn dump_group(group: &GroupValue<'_>) -> Result<String, CoordinatorRecordError> {
    let mut assignments = Vec::new();
    for member in &group.members {
        let assignment = match group.protocol_type {
            "consumer" => consumer_assignment(member.assignment)?,
            _ => hex(member.assignment),
        };
        assignments.push(format!("{}={assignment}", member.member_id));
    }
    let text = serde_json::json!({
        "protocolType": group.protocol_type,
        "protocol": group.protocol,
        "generationId": group.generation,
        "assignment": format!("{{{}}}", assignments.join(",")),
    });
    // The fields are in Kafka's order: a Scala map of up to four entries keeps insertion order.
    Ok(format!(
        "{{\"protocolType\":{},\"protocol\":{},\"generationId\":{},\"assignment\":{}}}",
        text["protocolType"], text["protocol"], text["generationId"], text["assignment"]
    ))
}

/// Formats an assignment as `[topic-0, topic-1]`, followed by a colon and the assignor's user data.
fn consumer_assignment(bytes: &[u8]) -> Result<String, CoordinatorRecordError> {
    let Assignment { partitions, user_data } = Assignment::decode(bytes)?;
    let partitions: Vec<_> =
        partitions.into_iter().map(|(topic, index)| topic_partition(topic, index)).collect();
    let data = user_data.map(hex).unwrap_or_default();
    let partitions = format!("[{}]", partitions.join(", "));
    Ok(if data.is_empty() { partitions } else { format!("{partitions}:{data}") })
}

/// Formats the bytes as one hexadecimal number without leading zeros.
fn hex(bytes: &[u8]) -> String {
    let digits: String = bytes.iter().map(|byte| format!("{byte:02X}")).collect();
    match digits.trim_start_matches('0') {
        "" if !bytes.is_empty() => "0".to_owned(),
        trimmed => trimmed.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn string(out: &mut Vec<u8>, text: &str) {
        out.extend(u16::try_from(text.len()).unwrap().to_be_bytes());
        out.extend(text.as_bytes());
    }

    fn offset_key() -> Vec<u8> {
        let mut key = vec![0, 1];
        string(&mut key, "g");
        string(&mut key, "t");
        key.extend(3i32.to_be_bytes());
        key
    }

    #[test]
    fn an_offset_is_printed_as_in_kafka() {
        let mut value = vec![0, 3];
        value.extend(42i64.to_be_bytes());
        value.extend(7i32.to_be_bytes());
        string(&mut value, "m");
        value.extend(1000i64.to_be_bytes());
        let line = format_offset(&offset_key(), Some(&value)).unwrap().unwrap();
        assert_eq!(
            line,
            "[g,t,3]::OffsetAndMetadata(offset=42, leaderEpoch=Optional[7], metadata=m, commitTimestamp=1000, \
             expireTimestamp=None)\n"
        );
        let dumped = dump(Some(&offset_key()), Some(&value)).unwrap();
        assert_eq!(dumped, ("offset_commit::group=g,partition=t-3".into(), "offset=42,metadata=m".into()));
        assert_eq!(dump(Some(&offset_key()), None).unwrap().1, "<DELETE>");
    }

    #[test]
    fn newer_record_types_are_errors() {
        assert!(matches!(decode_key(&[0, 9]), Err(CoordinatorRecordError::Version(_, 9))));
        assert!(matches!(decode_key(&[0]), Err(CoordinatorRecordError::Malformed(_))));
        assert!(matches!(dump(None, None), Err(CoordinatorRecordError::Missing(_))));
    }

    #[test]
    fn bytes_are_shown_as_a_number() {
        assert_eq!((hex(&[]), hex(&[0, 0]), hex(&[0, 10, 1])), ("".into(), "0".into(), "A01".into()));
    }
}
