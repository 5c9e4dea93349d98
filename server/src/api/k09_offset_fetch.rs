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
    fn of<'a>(access: &'a Access, wanted: &mut Option<Vec<(StrBytes, i32)>>) -> Visibility<'a> {
        let mut denied = Vec::new();
        if let Some(wanted) = wanted.as_mut().filter(|_| access.is_restricted()) {
            denied = wanted
                .extract_if(.., |(topic, _)| !access.allows_topic(Operation::Describe, topic))
                .collect();
        }
        Visibility { access, denied, is_named: wanted.is_some() }
    }

    fn rows(self, fetched: Vec<Fetched>) -> Vec<Row> {
        let is_seen = |topic: &str| {
            self.is_named || self.access.would_allow(Operation::Describe, ResourceKind::Topic, topic)
        };
        let reported =
            fetched.into_iter().filter(|(topic, ..)| is_seen(topic)).map(|(topic, index, committed)| {
                (topic, index, committed.map_err(|Unstable| ResponseError::UnstableOffsetCommit))
            });
        let denied = self.denied.into_iter();
        reported
            .chain(denied.map(|(topic, index)| (topic, index, Err(ResponseError::TopicAuthorizationFailed))))
            .collect()
    }
}

async fn handle(services: Rc<GroupServices>, request: Request) -> Result<Reply, RequestError> {
    let version = request.version.max(ENCODED_FROM);
    let body: OffsetFetchRequest = request.decode_as(version)?;
    let access = request.access(&services.authorizer);
    let response = match version {
        BATCHED_FROM.. => several(&services, &access, body, version).await,
        _ => single(&services, &access, body, request.version).await,
    };
    request.reply_as(&response, version, API.is_flexible(version))
}

async fn several(
    services: &Rc<GroupServices>,
    access: &Access,
    body: OffsetFetchRequest,
    version: i16,
) -> OffsetFetchResponse {
    // Use one image to map topic ids to names and back.
    let ids = (version >= TOPIC_IDS_FROM).then(|| services.metadata.snapshot());
    let (mut requested, mut queries, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
    for mut group in body.groups.into_iter().filter(|group| seen.insert(group.group_id.clone())) {
        if !access.allows_group(Operation::Describe, &group.group_id) {
            requested.push((group.group_id, None));
            continue;
        }
        let unknown =
            ids.as_ref().zip(group.topics.as_mut()).map(|(image, topics)| resolve_names(image, topics));
        let mut partitions = group.topics.map(|topics| {
            wanted(topics.iter().map(|topic| (&topic.name, topic.partition_indexes.as_slice())))
        });
        let visibility = Visibility::of(access, &mut partitions);
        let member = Some((group.member_id, group.member_epoch));
        queries
            .push((group.group_id.clone(), OffsetQuery { partitions, stable: body.require_stable, member }));
        requested.push((group.group_id, Some((visibility, unknown.unwrap_or_default()))));
    }
    let mut fetched = group::fetch_several(&services.groups, queries).await.into_iter();
    let groups = requested.into_iter().map(|(id, allowed)| {
        let topics =
            allowed.ok_or(ResponseError::GroupAuthorizationFailed).and_then(|(visibility, unknown)| {
                let fetched =
                    fetched.next().unwrap_or(Err(GroupError::NotAvailable)).map_err(errors::of_group)?;
                Ok(reported_topics(visibility.rows(fetched), ids.as_deref()).chain(unknown).collect())
            });
        reported_group(id, topics)
    });
    OffsetFetchResponse { groups: groups.collect(), ..Default::default() }
}

/// Fills in the names of topics that are given by id. Takes out those with an unknown id, and returns their responses.
fn resolve_names(
    image: &MetadataImage,
    topics: &mut Vec<OffsetFetchRequestTopics>,
) -> Vec<OffsetFetchResponseTopics> {
    let is_unknown = |topic: &mut OffsetFetchRequestTopics| {
        let known = image.topic_by_id(topic.topic_id);
        known.map(|known| topic.name = StrBytes::from_string(known.name.clone())).is_none()
    };
    let unknown = topics.extract_if(.., is_unknown).map(|topic| {
        let refused = |index| reported(index, Err(ResponseError::UnknownTopicId));
        let partitions = topic.partition_indexes.into_iter().map(refused).collect();
        OffsetFetchResponseTopics { name: topic.name, topic_id: topic.topic_id, partitions }
    });
    unknown.collect()
}

/// Groups the rows by topic. With `ids`, topics that the image lacks are omitted, because the response needs their id.
fn reported_topics(
    rows: Vec<Row>,
    ids: Option<&MetadataImage>,
) -> impl Iterator<Item = OffsetFetchResponseTopics> {
    by_topic(rows).into_iter().filter_map(move |(name, partitions)| {
        let topic_id = match ids {
            Some(image) => image.topic(&name)?.id,
            None => Uuid::nil(),
        };
        Some(OffsetFetchResponseTopics { name, topic_id, partitions })
    })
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
    version: i16,
) -> OffsetFetchResponse {
    let rows = if access.allows_group(Operation::Describe, &body.group_id) {
        let mut partitions = body.topics.as_deref().map(wanted_single);
        let visibility = Visibility::of(access, &mut partitions);
        let wanted = OffsetQuery { partitions, stable: body.require_stable, member: None };
        let fetched = group::fetch(&services.groups, body.group_id, wanted).await;
        fetched.map(|fetched| visibility.rows(fetched)).map_err(errors::of_group)
    } else {
        Err(ResponseError::GroupAuthorizationFailed)
    };
    let code = rows.as_ref().err().map_or(errors::NONE, |error| error.code());
    let per_partition = if version < GROUP_ERROR_FROM { code } else { errors::NONE };
    let rows = match rows {
        Ok(rows) => rows,
        // These versions have no group-level error, so each partition carries it.
        Err(_) if version < GROUP_ERROR_FROM => {
            let all = body.topics.as_deref().map(wanted_single).unwrap_or_default();
            all.into_iter().map(|(topic, index)| (topic, index, Ok(None))).collect()
        }
        Err(_) => Vec::new(),
    };
    let topics = by_topic(rows).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|reported| OffsetFetchResponsePartition {
            partition_index: reported.partition_index,
            committed_offset: reported.committed_offset,
            committed_leader_epoch: reported.committed_leader_epoch,
            metadata: reported.metadata,
            error_code: if reported.error_code == errors::NONE { per_partition } else { reported.error_code },
        });
        OffsetFetchResponseTopic { name, partitions: partitions.collect() }
    });
    OffsetFetchResponse { topics: topics.collect(), error_code: code, ..Default::default() }
}

/// The requested partitions, without duplicates.
fn wanted<'a>(topics: impl Iterator<Item = (&'a StrBytes, &'a [i32])>) -> Vec<(StrBytes, i32)> {
    let mut seen = HashSet::new();
    let partitions =
        topics.flat_map(|(name, indexes)| indexes.iter().map(move |index| (name.clone(), *index)));
    partitions.filter(|partition| seen.insert(partition.clone())).collect()
}

fn wanted_single(topics: &[OffsetFetchRequestTopic]) -> Vec<(StrBytes, i32)> {
    wanted(topics.iter().map(|topic| (&topic.name, topic.partition_indexes.as_slice())))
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
fn by_topic(rows: Vec<Row>) -> Vec<(StrBytes, Vec<OffsetFetchResponsePartitions>)> {
    let mut places: BTreeMap<StrBytes, usize> = BTreeMap::new();
    let mut topics: Vec<(StrBytes, Vec<_>)> = Vec::new();
    for (topic, index, committed) in rows {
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
    use super::super::encode_reply;
    use super::*;

    fn fetched() -> Vec<Row> {
        let committed = CommittedOffset {
            offset: 7,
            leader_epoch: 3,
            metadata: StrBytes::from_static_str("note"),
            commit_ms: 0,
            expire_ms: None,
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
        let topics = by_topic(fetched());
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
        let wanted: Vec<_> =
            wanted(topics.into_iter()).into_iter().map(|(topic, index)| (topic.to_string(), index)).collect();
        let expected = [("a", 1), ("a", 0), ("b", 1), ("a", 2)];
        assert_eq!(wanted, expected.map(|(topic, index)| (topic.to_owned(), index)));
    }

    #[test]
    fn every_batched_version_can_be_encoded() {
        for version in BATCHED_FROM..=API.versions.1 {
            for result in [Ok(fetched()), Err(ResponseError::NotCoordinator)] {
                let group =
                    reported_group("g".into(), result.map(|rows| reported_topics(rows, None).collect()));
                let response = OffsetFetchResponse { groups: vec![group], ..Default::default() };
                assert!(encode_reply(1, true, &response, version).is_ok(), "version {version}");
            }
        }
    }
}
