//! OffsetCommit (key 8), versions 0 to 10: stores a group's offsets before it responds.
//!
//! All partitions of a request are stored together. Version 0, which Kafka keeps in ZooKeeper, is stored like the
//! others. Version 1 carries a commit time, and versions 2 to 4 a retention time. Members of consumer groups (KIP-848)
//! need version 9, in which the generation is their member epoch. Version 10 names topics by id. The request is decoded without
//! copying, because consumers send it often. Commits on one connection may overlap, but they reach the log in order.
//! A large commit yields to other clients, so it overlaps with none.

use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::{self, Commit, CommittedOffset, GroupError, Identity};
use thalweg_messages::OffsetCommitResponse;
use thalweg_messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use thalweg_metadata::MetadataImage;
use thalweg_protocol::coordinator::STRING_BYTES_MAX;
use thalweg_protocol::wire::{Reader, WireError};
use thalweg_runtime::{EventLoop, Turns};
use uuid::Uuid;

use super::shape;
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation};
use crate::bounds::REQUEST_ELEMENTS_MAX;
use crate::errors;

pub const API: Api = Api {
    key: 8,
    name: "OffsetCommit",
    versions: (0, 10),
    flexible: 8,
    overlaps: true,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

/// The API of a request that is too large for one turn of the event loop. No later commit of its connection can overtake it.
pub(crate) const LARGE: Api = Api { overlaps: false, ..API };

/// First version that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;
/// Versions 0 to 2 have the same response format, and `kafka-protocol` supports only 2 and above.
const ENCODED_FROM: i16 = 2;

/// A decoded request, whose strings are slices of the frame.
#[derive(Debug, PartialEq, Eq)]
pub struct CommitRequest<'a> {
    group: &'a str,
    generation: i32,
    member_id: &'a str,
    instance_id: Option<&'a str>,
    /// The retention time of the offsets in ms; -1 for the broker's default.
    retention_ms: i64,
    topics: Vec<CommitTopic<'a>>,
}

#[derive(Debug, PartialEq, Eq)]
struct CommitTopic<'a> {
    /// The topic name. Empty in versions with topic ids.
    name: &'a str,
    id: Option<Uuid>,
    partitions: Vec<CommitPartition<'a>>,
}

#[derive(Debug, PartialEq, Eq)]
struct CommitPartition<'a> {
    index: i32,
    offset: i64,
    leader_epoch: i32,
    /// The commit time in ms since the Unix epoch; -1 for the current time.
    commit_ms: i64,
    metadata: Option<&'a str>,
}

impl<'a> CommitRequest<'a> {
    /// Decodes a request body. It never allocates by an array count before the elements have been read.
    ///
    /// # Errors
    /// If the body is malformed.
    pub fn decode(body: &'a [u8], version: i16) -> Result<CommitRequest<'a>, RequestError> {
        let (mut request, mut reader) = CommitRequest::begin(body, version)?;
        for _ in 0..reader.count()? {
            request.topics.push(CommitRequest::read_topic(&mut reader, version)?);
        }
        request.finish(reader)
    }

    async fn decode_in_turns(
        event_loop: &impl EventLoop,
        body: &'a [u8],
        version: i16,
    ) -> Result<CommitRequest<'a>, RequestError> {
        let ((mut request, mut reader), mut turns) =
            (CommitRequest::begin(body, version)?, Turns::new(event_loop));
        for _ in 0..reader.count()? {
            request.topics.push(CommitRequest::read_topic(&mut reader, version)?);
            turns.step().await;
        }
        request.finish(reader)
    }

    /// Reads the fields before the topics.
    fn begin(body: &'a [u8], version: i16) -> Result<(CommitRequest<'a>, Reader<'a>), RequestError> {
        let mut reader = Reader::new(body, API.is_flexible(version));
        let group = reader.string()?;
        let (generation, member_id) = if version >= 1 { (reader.i32()?, reader.string()?) } else { (-1, "") };
        let instance_id = if version >= 7 { reader.nullable_string()? } else { None };
        let retention_ms = if (2..=4).contains(&version) { reader.i64()? } else { -1 };
        Ok((
            CommitRequest { group, generation, member_id, instance_id, retention_ms, topics: Vec::new() },
            reader,
        ))
    }

    /// Reads the fields after the topics, and checks the limits.
    fn finish(self, mut reader: Reader<'a>) -> Result<CommitRequest<'a>, RequestError> {
        reader.skip_tags()?;
        let elements: usize = self.topics.iter().map(|topic| 1 + topic.partitions.len()).sum();
        if elements > REQUEST_ELEMENTS_MAX {
            return Err(RequestError::Malformed(format!(
                "{elements} topics and partitions in one OffsetCommit request exceed the limit of {REQUEST_ELEMENTS_MAX}"
            )));
        }
        shape::check_repeated_names(
            self.topics.iter().map(|topic| topic.name.len() * topic.partitions.len()).sum(),
        )?;
        Ok(self)
    }

    fn read_topic(reader: &mut Reader<'a>, version: i16) -> Result<CommitTopic<'a>, WireError> {
        let (name, id) =
            if version >= TOPIC_IDS_FROM { ("", Some(reader.uuid()?)) } else { (reader.string()?, None) };
        let mut partitions = Vec::new();
        for _ in 0..reader.count()? {
            partitions.push(CommitPartition {
                index: reader.i32()?,
                offset: reader.i64()?,
                leader_epoch: if version >= 6 { reader.i32()? } else { -1 },
                commit_ms: if version == 1 { reader.i64()? } else { -1 },
                metadata: reader.nullable_string()?,
            });
            reader.skip_tags()?;
        }
        reader.skip_tags()?;
        Ok(CommitTopic { name, id, partitions })
    }
}

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let event_loop = (!request.api.overlaps).then_some(&services.io);
    let frame = request.frame.clone();
    let body = frame.get(request.body_at..).unwrap_or_default();
    let requested = CommitRequest::decode_in_turns(&event_loop, body, request.version).await?;
    let text = |text: &str| slice(&request, text);
    let access = request.access(&services.authorizer);
    if !access.allows_group(Operation::Read, requested.group) {
        let partitions = requested.topics.iter().map(|topic| topic.partitions.len()).sum();
        let codes = vec![Some(ResponseError::GroupAuthorizationFailed.code()); partitions];
        return respond(&event_loop, &request, requested, &codes, &text).await;
    }
    let earlier = event_loop.map(|_| services.metadata.snapshot());
    let (mut codes, mut outcome) = attempt(&services, &request, &access, &requested).await;
    // A large commit fails as a whole if one of its topics is deleted meanwhile. Kafka commits the others.
    if outcome == Err(GroupError::NotAvailable)
        && earlier.is_some_and(|earlier| !Arc::ptr_eq(&earlier, &services.metadata.snapshot()))
    {
        (codes, outcome) = attempt(&services, &request, &access, &requested).await;
    }
    apply_outcome(&mut codes, outcome.err().map_or(errors::NONE, code_of));
    respond(&event_loop, &request, requested, &codes, &text).await
}

/// Validates the partitions against the current metadata, and commits those that have no error code.
async fn attempt(
    services: &GroupServices,
    request: &Request,
    access: &Access,
    requested: &CommitRequest<'_>,
) -> (Vec<Option<i16>>, Result<(), GroupError>) {
    let event_loop = (!request.api.overlaps).then_some(&services.io);
    let (image, text) = (services.metadata.image(), |text: &str| slice(request, text));
    let (codes, commits) = plan(&event_loop, services, &image, access, requested, &text).await;
    let earlier_image = event_loop.map(|_| Arc::clone(&image));
    drop(image);
    if !reaches_coordinator(&codes) {
        return (codes, Ok(()));
    }
    let who = Identity {
        member_id: text(requested.member_id),
        instance_id: requested.instance_id.map(text),
        generation: requested.generation,
    };
    let (groups, group) = (&services.groups, text(requested.group));
    let outcome = match earlier_image {
        None => group::commit(groups, group, who, commits, request.version).await,
        Some(image) => {
            Box::pin(group::commit_in_turns(groups, group, who, commits, request.version, image)).await
        }
    };
    (codes, outcome)
}

/// Gives the partitions the `code` of their commit. Metadata that is too large is reported only if the group accepts the commit.
pub(super) fn apply_outcome(codes: &mut [Option<i16>], code: i16) {
    for planned in codes {
        let refused = code != errors::NONE && !planned.is_some_and(is_settled);
        if refused || planned.is_none() {
            *planned = Some(code);
        }
    }
}

/// Whether the request must go to the coordinator, even if it has no offset to store.
pub(super) fn reaches_coordinator(codes: &[Option<i16>]) -> bool {
    codes.iter().any(|planned| !planned.is_some_and(is_settled))
}

/// Whether a partition keeps this error code regardless of the commit's outcome.
fn is_settled(code: i16) -> bool {
    [
        ResponseError::UnknownTopicOrPartition,
        ResponseError::UnknownTopicId,
        ResponseError::TopicAuthorizationFailed,
    ]
    .iter()
    .any(|error| error.code() == code)
}

fn slice(request: &Request, text: &str) -> StrBytes {
    let bytes = request.frame.slice_ref(text.as_bytes());
    // This cannot fail, because the bytes come from a `str`.
    StrBytes::from_utf8(bytes).unwrap_or_default()
}

fn code_of(error: GroupError) -> i16 {
    let code = match error {
        GroupError::RecordTooLarge => ResponseError::InvalidCommitOffsetSize,
        error => errors::of_group(error),
    };
    code.code()
}

/// Validates the partitions. Returns each one's error code in request order if it is already known, and the
/// commits of the other partitions.
async fn plan(
    event_loop: &impl EventLoop,
    services: &GroupServices,
    image: &MetadataImage,
    access: &Access,
    requested: &CommitRequest<'_>,
    text: &dyn Fn(&str) -> StrBytes,
) -> (Vec<Option<i16>>, Vec<Commit>) {
    let (mut turns, now_ms) = (Turns::new(event_loop), services.io.wall_clock_ms());
    let expire_ms = (requested.retention_ms != -1).then(|| now_ms.saturating_add(requested.retention_ms));
    let metadata_max = services.config.groups.offset_metadata_max;
    let (mut codes, mut commits) = (Vec::new(), Vec::new());
    for CommitTopic { name, id, partitions } in &requested.topics {
        turns.step().await;
        let name = match readable_topic(image, access, text(name), *id) {
            Ok(name) => name,
            Err(error) => {
                codes.extend(partitions.iter().map(|_| Some(error.code())));
                continue;
            }
        };
        let topic_id = image.topic(&name).map(|topic| topic.id).unwrap_or_default();
        for partition in partitions {
            let refusal = refusal(image, &name, partition, metadata_max);
            codes.push(refusal.map(|refusal| refusal.code()));
            if refusal.is_none() {
                commits.push((
                    name.clone(),
                    partition.index,
                    committed(partition, topic_id, now_ms, expire_ms),
                ));
            }
        }
    }
    (codes, commits)
}

/// The name of a topic for which the client may commit. A request gives either its `name` or its `id`.
pub(super) fn readable_topic(
    image: &MetadataImage,
    access: &Access,
    name: StrBytes,
    id: Option<Uuid>,
) -> Result<StrBytes, ResponseError> {
    let name = match id {
        Some(id) => {
            StrBytes::from_string(image.topic_by_id(id).ok_or(ResponseError::UnknownTopicId)?.name.clone())
        }
        None => name,
    };
    if access.allows_topic(Operation::Read, &name) {
        Ok(name)
    } else {
        Err(ResponseError::TopicAuthorizationFailed)
    }
}

fn refusal(
    image: &MetadataImage,
    topic: &str,
    partition: &CommitPartition<'_>,
    metadata_max: usize,
) -> Option<ResponseError> {
    let metadata = partition.metadata.unwrap_or_default();
    if image.partition(topic, partition.index).is_none() {
        return Some(ResponseError::UnknownTopicOrPartition);
    }
    // Kafka measures the metadata in UTF-16 code units, like Java's `String.length()`.
    let too_large = metadata.len() > metadata_max && metadata.encode_utf16().count() > metadata_max;
    (too_large || metadata.len() > STRING_BYTES_MAX).then_some(ResponseError::OffsetMetadataTooLarge)
}

fn committed(
    partition: &CommitPartition<'_>,
    topic_id: Uuid,
    now_ms: i64,
    expire_ms: Option<i64>,
) -> CommittedOffset {
    let metadata = partition.metadata.unwrap_or_default();
    CommittedOffset {
        offset: partition.offset,
        leader_epoch: partition.leader_epoch,
        // Copied, so that the stored offset does not keep the request frame alive.
        metadata: if metadata.is_empty() {
            StrBytes::new()
        } else {
            StrBytes::from_string(metadata.to_owned())
        },
        commit_ms: if partition.commit_ms == -1 { now_ms } else { partition.commit_ms },
        expire_ms,
        topic_id,
    }
}

async fn respond(
    event_loop: &impl EventLoop,
    request: &Request,
    requested: CommitRequest<'_>,
    codes: &[Option<i16>],
    text: &dyn Fn(&str) -> StrBytes,
) -> Result<Reply, RequestError> {
    let mut codes = codes.iter();
    let topics = requested.topics.into_iter().map(|topic| {
        let responses = topic.partitions.iter().zip(codes.by_ref()).map(|(partition, code)| {
            OffsetCommitResponsePartition {
                partition_index: partition.index,
                error_code: code.unwrap_or(errors::NONE),
            }
        });
        OffsetCommitResponseTopic {
            name: text(topic.name),
            topic_id: topic.id.unwrap_or_default(),
            partitions: responses.collect(),
        }
    });
    let version = request.version.max(ENCODED_FROM);
    let reply = |topics| {
        request.reply_as(
            &OffsetCommitResponse { topics, throttle_time_ms: 0 },
            version,
            API.is_flexible(version),
        )
    };
    match request.api.overlaps {
        true => reply(topics.collect()),
        false => Box::pin(request.reply_in_turns(event_loop, topics.map(Some), reply)).await,
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::Encodable;
    use thalweg_messages::OffsetCommitRequest;
    use thalweg_messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};

    use super::*;

    const TOPIC_ID: Uuid = Uuid::from_u128(7);

    fn encoded(version: i16) -> BytesMut {
        let partition = OffsetCommitRequestPartition {
            partition_index: 3,
            committed_offset: 42,
            committed_metadata: Some("note".into()),
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            generation_id_or_member_epoch: 5,
            member_id: "m".into(),
            topics: vec![OffsetCommitRequestTopic {
                name: "t".into(),
                topic_id: TOPIC_ID,
                partitions: vec![partition],
            }],
            ..Default::default()
        };
        let mut body = BytesMut::new();
        request.encode(&mut body, version).unwrap();
        body
    }

    #[test]
    fn every_version_decodes_what_kafka_protocol_encodes() {
        for version in ENCODED_FROM..=API.versions.1 {
            let body = encoded(version);
            let read = CommitRequest::decode(&body, version).unwrap();
            assert_eq!((read.group, read.generation, read.member_id), ("g", 5, "m"), "version {version}");
            assert_eq!((read.instance_id, read.retention_ms), (None, -1));
            let CommitTopic { name, id, partitions } = &read.topics[0];
            assert_eq!((*name, *id), if version < 10 { ("t", None) } else { ("", Some(TOPIC_ID)) });
            assert_eq!(partitions.len(), 1);
            assert_eq!((partitions[0].index, partitions[0].offset), (3, 42));
            assert_eq!(partitions[0].metadata, Some("note"));
            for end in 0..body.len() {
                assert!(
                    CommitRequest::decode(&body[..end], version).is_err(),
                    "version {version}, {end} bytes"
                );
            }
        }
    }

    #[test]
    fn version_0_has_no_member_and_version_1_has_a_commit_time() {
        let v0 = b"\0\x01g\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x03\0\0\0\0\0\0\0\x2a\0\x01n";
        let read = CommitRequest::decode(v0, 0).unwrap();
        assert_eq!(
            (read.generation, read.topics[0].partitions[0].offset, read.topics[0].partitions[0].commit_ms),
            (-1, 42, -1)
        );
        let v1 = b"\0\x01g\0\0\0\x05\0\x01m\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x03\0\0\0\0\0\0\0\x2a\0\0\0\0\0\0\0\x07\xff\xff";
        let read = CommitRequest::decode(v1, 1).unwrap();
        assert_eq!((read.generation, read.topics[0].partitions[0].commit_ms), (5, 7));
        assert_eq!(read.topics[0].partitions[0].metadata, None);
    }
}
