//! OffsetFetch (key 9), versions 0 to 10: the committed offsets of groups.
//!
//! Versions up to 7 take one group, later versions several. Duplicate groups and partitions appear once in the
//! response. A null topic list (from version 2) means all topics. A partition without a commit has offset -1 and no
//! error. With `require_stable` (from version 7), a partition with a pending transactional commit returns
//! UNSTABLE_OFFSET_COMMIT and the consumer retries (KIP-447). A consumer group (KIP-848) checks the member id and epoch
//! of version 9; classic groups ignore them. Version 10 names topics by id.

use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::{self, CommittedOffset, Fetched, GroupError, OffsetQuery, Unstable};
use thalweg_messages::offset_fetch_request::{OffsetFetchRequestTopic, OffsetFetchRequestTopics};
use thalweg_messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use thalweg_messages::{OffsetFetchRequest, OffsetFetchResponse};
use thalweg_metadata::MetadataImage;
use thalweg_runtime::{EventLoop, InTurns, Turns};
use uuid::Uuid;

use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation, ResourceKind};
use crate::errors;

pub const API: Api = Api {
    key: 9,
    name: "OffsetFetch",
    versions: (0, 10),
    flexible: 6,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

/// First version with several groups per request.
const BATCHED_FROM: i16 = 8;
/// First version with an error for the group as a whole.
const GROUP_ERROR_FROM: i16 = 2;
/// First version that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;
/// Versions 0 and 1 have the same format, and `kafka-protocol` supports only 1 and above.
const ENCODED_FROM: i16 = 1;

/// A partition with its committed offset, if any, or its error.
type Row = (StrBytes, i32, Result<Option<CommittedOffset>, ResponseError>);

/// Filters a group's offsets by the client's topic permissions.
struct Visibility<'a> {
    access: &'a Access,
    /// The requested partitions that the client may not describe.
    denied: Vec<(StrBytes, i32)>,
    /// Whether the request lists its partitions, rather than requesting all.
    is_named: bool,
}

impl Visibility<'_> {
    /// Moves the partitions that the client may not describe from `wanted` to `denied`.
    async fn of<'a>(
        event_loop: &impl EventLoop,
        access: &'a Access,
        wanted: &mut Option<Vec<(StrBytes, i32)>>,
    ) -> Visibility<'a> {
        let mut denied = Vec::new();
        if let Some(wanted) = wanted.as_mut().filter(|_| access.is_restricted()) {
            let all = std::mem::take(wanted);
            let sort =
                |partition: (StrBytes, i32)| match access.allows_topic(Operation::Describe, &partition.0) {
                    true => wanted.push(partition),
                    false => denied.push(partition),
                };
            all.into_iter().for_each_in_turns(event_loop, sort).await;
        }
        Visibility { access, denied, is_named: wanted.is_some() }
    }

    async fn rows(self, event_loop: &impl EventLoop, fetched: Vec<Fetched>) -> Vec<Row> {
        let is_seen = |topic: &str| {
            self.is_named || self.access.would_allow(Operation::Describe, ResourceKind::Topic, topic)
        };
        let seen = fetched.into_iter().filter_in_turns(event_loop, |(topic, ..)| is_seen(topic)).await;
        let reported = seen.into_iter().map(|(topic, index, committed)| {
            (topic, index, committed.map_err(|Unstable| ResponseError::UnstableOffsetCommit))
        });
        let denied = self.denied.into_iter();
        reported
            .chain(denied.map(|(topic, index)| (topic, index, Err(ResponseError::TopicAuthorizationFailed))))
            .collect_in_turns(event_loop)
            .await
    }
}

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let version = request.version.max(ENCODED_FROM);
    let access = request.access(&services.authorizer);
    if version < BATCHED_FROM {
        let list: fn(&mut OffsetFetchRequest) -> &mut Vec<_> = |body| body.topics.get_or_insert_default();
        let body = request.decode_in_turns(&services.io, version, list).await?;
        return single(&services, &access, body, &request).await;
    }
    let list: fn(&mut OffsetFetchRequest) -> &mut Vec<_> = |body| &mut body.groups;
    let body = request
        .decode_nested_in_turns(&services.io, list, |group| group.topics.get_or_insert_default())
        .await?;
    let groups = several(&services, &access, body, version).await;
    let reply = |groups| request.reply(&OffsetFetchResponse { groups, ..Default::default() });
    request.reply_nested_in_turns(&services.io, groups, |group| &mut group.topics, reply).await
}

async fn several(
    services: &Rc<GroupServices>,
    access: &Access,
    body: OffsetFetchRequest,
    version: i16,
) -> Vec<OffsetFetchResponseGroup> {
    // Use one image to map topic ids to names and back.
    let ids = (version >= TOPIC_IDS_FROM).then(|| services.metadata.snapshot());
    let (mut requested, mut queries, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
    for group in body.groups.into_iter().filter(|group| seen.insert(group.group_id.clone())) {
        if !access.allows_group(Operation::Describe, &group.group_id) {
            requested.push((group.group_id, None));
            continue;
        }
        let (mut unknown, mut partitions) = (Vec::new(), None);
        if let Some(mut topics) = group.topics {
            if let Some(image) = &ids {
                unknown = resolve_names(&services.io, image, &mut topics).await;
            }
            let topics = topics.iter().map(|topic| (&topic.name, topic.partition_indexes.as_slice()));
            partitions = Some(wanted(&services.io, topics).await);
        }
        let visibility = Visibility::of(&services.io, access, &mut partitions).await;
        let member = Some((group.member_id, group.member_epoch));
        queries
            .push((group.group_id.clone(), OffsetQuery { partitions, stable: body.require_stable, member }));
        requested.push((group.group_id, Some((visibility, unknown))));
    }
    let mut fetched = group::fetch_several(&services.groups, queries).await.into_iter();
    let mut groups = Vec::with_capacity(requested.len());
    for (id, allowed) in requested {
        let topics = async {
            let (visibility, unknown) = allowed.ok_or(ResponseError::GroupAuthorizationFailed)?;
            let fetched =
                fetched.next().unwrap_or(Err(GroupError::NotAvailable)).map_err(errors::of_group)?;
            let rows = visibility.rows(&services.io, fetched).await;
            let mut topics = reported_topics(&services.io, rows, ids.as_deref()).await;
            topics.extend(unknown);
            Ok(topics)
        };
        groups.push(reported_group(id, topics.await));
    }
    groups
}

/// Fills in the names of topics that are given by id. Takes out those with an unknown id, and returns their responses.
async fn resolve_names(
    event_loop: &impl EventLoop,
    image: &MetadataImage,
    topics: &mut Vec<OffsetFetchRequestTopics>,
) -> Vec<OffsetFetchResponseTopics> {
    let is_unknown = |topic: &mut OffsetFetchRequestTopics| {
        let known = image.topic_by_id(topic.topic_id);
        known.map(|known| topic.name = StrBytes::from_string(known.name.clone())).is_none()
    };
    let mut are_unknown = topics.iter_mut().map(is_unknown).collect_in_turns(event_loop).await.into_iter();
    let unknown = topics.extract_if(.., |_| are_unknown.next() == Some(true)).map(|topic| {
        let refused = |index| reported(index, Err(ResponseError::UnknownTopicId));
        let partitions = topic.partition_indexes.into_iter().map(refused).collect();
        OffsetFetchResponseTopics { name: topic.name, topic_id: topic.topic_id, partitions }
    });
    unknown.collect()
}

/// Groups the rows by topic. With `ids`, topics that the image lacks are omitted, because the response needs their id.
async fn reported_topics(
    event_loop: &impl EventLoop,
    rows: Vec<Row>,
    ids: Option<&MetadataImage>,
) -> Vec<OffsetFetchResponseTopics> {
    let topics = by_topic(event_loop, rows).await.into_iter().filter_map(move |(name, partitions)| {
        let topic_id = match ids {
            Some(image) => image.topic(&name)?.id,
            None => Uuid::nil(),
        };
        Some(OffsetFetchResponseTopics { name, topic_id, partitions })
    });
    topics.collect_in_turns(event_loop).await
}

fn reported_group(
    group_id: StrBytes,
    topics: Result<Vec<OffsetFetchResponseTopics>, ResponseError>,
) -> OffsetFetchResponseGroup {
    let error_code = topics.as_ref().err().map_or(errors::NONE, ResponseError::code);
    OffsetFetchResponseGroup { group_id, topics: topics.unwrap_or_default(), error_code }
}

async fn single(
    services: &Rc<GroupServices>,
    access: &Access,
    body: OffsetFetchRequest,
    request: &Request,
) -> Result<Reply, RequestError> {
    let (io, version) = (&services.io, request.version);
    let rows = if access.allows_group(Operation::Describe, &body.group_id) {
        let mut partitions = wanted_single(io, body.topics.as_deref()).await;
        let visibility = Visibility::of(io, access, &mut partitions).await;
        let wanted = OffsetQuery { partitions, stable: body.require_stable, member: None };
        match group::fetch(&services.groups, body.group_id, wanted).await {
            Ok(fetched) => Ok(visibility.rows(io, fetched).await),
            Err(error) => Err(errors::of_group(error)),
        }
    } else {
        Err(ResponseError::GroupAuthorizationFailed)
    };
    let code = rows.as_ref().err().map_or(errors::NONE, |error| error.code());
    let per_partition = if version < GROUP_ERROR_FROM { code } else { errors::NONE };
    let rows = match rows {
        Ok(rows) => rows,
        // These versions have no group-level error, so each partition carries it.
        Err(_) if version < GROUP_ERROR_FROM => {
            let all = wanted_single(io, body.topics.as_deref()).await.unwrap_or_default();
            all.into_iter().map(|(topic, index)| (topic, index, Ok(None))).collect()
        }
        Err(_) => Vec::new(),
    };
    let topics = by_topic(io, rows).await.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|reported| OffsetFetchResponsePartition {
            partition_index: reported.partition_index,
            committed_offset: reported.committed_offset,
            committed_leader_epoch: reported.committed_leader_epoch,
            metadata: reported.metadata,
            error_code: if reported.error_code == errors::NONE { per_partition } else { reported.error_code },
        });
        OffsetFetchResponseTopic { name, partitions: partitions.collect() }
    });
    let reply = |topics| {
        request.reply_from_version_1(&OffsetFetchResponse { topics, error_code: code, ..Default::default() })
    };
    request.reply_in_turns(io, topics.map(Some), reply).await
}

/// The requested partitions, without duplicates.
async fn wanted<'a>(
    event_loop: &impl EventLoop,
    topics: impl Iterator<Item = (&'a StrBytes, &'a [i32])>,
) -> Vec<(StrBytes, i32)> {
    let mut seen = HashSet::with_capacity(topics.size_hint().0);
    let partitions =
        topics.flat_map(|(name, indexes)| indexes.iter().map(move |index| (name.clone(), *index)));
    partitions.filter_in_turns(event_loop, |partition| seen.insert(partition.clone())).await
}

async fn wanted_single(
    event_loop: &impl EventLoop,
    topics: Option<&[OffsetFetchRequestTopic]>,
) -> Option<Vec<(StrBytes, i32)>> {
    Some(
        wanted(event_loop, topics?.iter().map(|topic| (&topic.name, topic.partition_indexes.as_slice())))
            .await,
    )
}

fn reported(
    partition_index: i32,
    committed: Result<Option<CommittedOffset>, ResponseError>,
) -> OffsetFetchResponsePartitions {
    let error_code = committed.as_ref().err().map_or(errors::NONE, ResponseError::code);
    let (committed_offset, committed_leader_epoch, metadata) = match committed {
        Ok(Some(committed)) => (committed.offset, committed.leader_epoch, committed.metadata),
        Ok(None) | Err(_) => (-1, -1, StrBytes::new()),
    };
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset,
        committed_leader_epoch,
        metadata: Some(metadata),
        error_code,
    }
}

/// Groups the partitions by topic, whatever their order in the request.
async fn by_topic(
    event_loop: &impl EventLoop,
    rows: Vec<Row>,
) -> Vec<(StrBytes, Vec<OffsetFetchResponsePartitions>)> {
    let mut places: BTreeMap<StrBytes, usize> = BTreeMap::new();
    let mut topics: Vec<(StrBytes, Vec<_>)> = Vec::new();
    let mut turns = Turns::new(event_loop);
    for (topic, index, committed) in rows {
        turns.step().await;
        let place = *places.entry(topic.clone()).or_insert_with(|| {
            topics.push((topic, Vec::new()));
            topics.len() - 1
        });
        topics[place].1.push(reported(index, committed));
    }
    topics
}

#[cfg(test)]
mod tests {
    use thalweg_runtime::testing::{FakeLoop, at_once};

    use super::super::encode_reply;
    use super::*;

    fn fetched() -> Vec<Row> {
        let committed = CommittedOffset {
            offset: 7,
            leader_epoch: 3,
            metadata: StrBytes::from_static_str("note"),
            commit_ms: 0,
            expire_ms: None,
            topic_id: uuid::Uuid::nil(),
        };
        let topic = StrBytes::from_static_str;
        vec![
            (topic("b"), 0, Ok(Some(committed))),
            (topic("a"), 1, Ok(None)),
            (topic("b"), 2, Err(ResponseError::UnstableOffsetCommit)),
        ]
    }

    #[test]
    fn partitions_are_grouped_by_topic_in_request_order() {
        let topics = at_once(by_topic(&FakeLoop::default(), fetched()));
        let reported: Vec<_> = topics
            .iter()
            .map(|(name, reported)| {
                (
                    &**name,
                    reported
                        .iter()
                        .map(|reported| (reported.partition_index, reported.committed_offset))
                        .collect::<Vec<_>>(),
                )
            })
            .collect();
        assert_eq!(reported, [("b", vec![(0, 7), (2, -1)]), ("a", vec![(1, -1)])]);
    }

    #[test]
    fn a_duplicate_partition_is_fetched_once() {
        let name = StrBytes::from_static_str;
        let topics = [(&name("a"), &[1, 0, 1][..]), (&name("b"), &[1]), (&name("a"), &[0, 2])];
        let wanted: Vec<_> = at_once(wanted(&FakeLoop::default(), topics.into_iter()))
            .into_iter()
            .map(|(topic, index)| (topic.to_string(), index))
            .collect();
        let expected = [("a", 1), ("a", 0), ("b", 1), ("a", 2)];
        assert_eq!(wanted, expected.map(|(topic, index)| (topic.to_owned(), index)));
    }

    #[test]
    fn every_batched_version_can_be_encoded() {
        for version in BATCHED_FROM..=API.versions.1 {
            for result in [Ok(fetched()), Err(ResponseError::NotCoordinator)] {
                let group = reported_group(
                    "g".into(),
                    result.map(|rows| at_once(reported_topics(&FakeLoop::default(), rows, None))),
                );
                let response = OffsetFetchResponse { groups: vec![group], ..Default::default() };
                assert!(encode_reply(1, true, &response, version).is_ok(), "version {version}");
            }
        }
    }
}
