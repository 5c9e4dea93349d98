//! OffsetFetch (key 9), versions 0 to 9: the committed offsets of groups.
//!
//! Versions up to 7 take one group, later versions several. Duplicate groups and partitions appear once in the
//! response. A null topic list (from version 2) means all topics. A partition without a commit has offset -1 and no
//! error. With `require_stable` (from version 7), a partition with a pending transactional commit returns
//! UNSTABLE_OFFSET_COMMIT and the consumer retries (KIP-447). The member id and epoch of version 9 belong to KIP-848
//! groups; classic groups ignore them.

use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_coordinator::group::{self, CommittedOffset, Fetched, OffsetQuery, Unstable};

use super::shape::{Shape, array, fixed, plain_array, string};
use super::{Api, GroupServices, Handler, Reply, Request, RequestError};
use crate::authorizer::{Access, Operation, ResourceKind};
use crate::errors;

pub const API: Api = Api {
    key: 9,
    name: "OffsetFetch",
    versions: (0, 9),
    flexible: 6,
    overlaps: false,
    handler: Handler::Group(|services, request| Box::pin(handle(services, request))),
};

const TOPIC: &Shape = &[string(), plain_array(&fixed(4))];
const GROUP: &Shape = &[string(), string().since(9), fixed(4).since(9), array(TOPIC)];
pub const SHAPE: &Shape =
    &[string().until(7), array(TOPIC).until(7), array(GROUP).since(8), fixed(1).since(7)];

/// First version that asks for several groups.
const BATCHED_FROM: i16 = 8;
/// First version with an error for the group as a whole.
const GROUP_ERROR_FROM: i16 = 2;
/// Versions 0 and 1 are alike, and `kafka-protocol` begins with 1.
const ENCODED_FROM: i16 = 1;

/// A partition with its committed offset, if any, or its error.
type Row = (StrBytes, i32, Result<Option<CommittedOffset>, ResponseError>);

/// What the client may know of a group's offsets.
struct Visibility<'a> {
    access: &'a Access,
    /// Partitions that it asks for and may not see.
    denied: Vec<(StrBytes, i32)>,
    /// Whether it has named what it wants.
    is_named: bool,
}

impl Visibility<'_> {
    /// Leaves in `wanted` what may be asked for.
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
    let body: OffsetFetchRequest = request.decode_as(SHAPE, version)?;
    let access = request.access(&services.authorizer);
    let response = match version {
        BATCHED_FROM.. => several(&services, &access, body).await,
        _ => single(&services, &access, body, request.version).await,
    };
    request.reply_as(&response, version, API.is_flexible(version))
}

async fn several(
    services: &Rc<GroupServices>,
    access: &Access,
    body: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let mut seen = HashSet::new();
    let (mut requested, mut queries, mut groups) = (Vec::new(), Vec::new(), Vec::new());
    for group in body.groups.into_iter().filter(|group| seen.insert(group.group_id.clone())) {
        if !access.allows_group(Operation::Describe, &group.group_id) {
            groups.push(described_group(group.group_id, Err(ResponseError::GroupAuthorizationFailed)));
            continue;
        }
        let mut partitions = group.topics.map(|topics| {
            wanted(topics.iter().map(|topic| (&topic.name, topic.partition_indexes.as_slice())))
        });
        let visibility = Visibility::of(access, &mut partitions);
        queries.push((group.group_id.0.clone(), OffsetQuery { partitions, stable: body.require_stable }));
        requested.push((group.group_id, visibility));
    }
    let fetched = group::fetch_several(&services.groups, queries).await;
    groups.extend(requested.into_iter().zip(fetched).map(|((id, visibility), fetched)| {
        described_group(id, fetched.map(|fetched| visibility.rows(fetched)).map_err(errors::of_group))
    }));
    OffsetFetchResponse::default().with_groups(groups)
}

fn described_group(group: GroupId, rows: Result<Vec<Row>, ResponseError>) -> OffsetFetchResponseGroup {
    let response = OffsetFetchResponseGroup::default().with_group_id(group);
    let rows = match rows {
        Ok(rows) => rows,
        Err(error) => return response.with_error_code(error.code()),
    };
    let topics = by_topic(rows).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|reported| {
            OffsetFetchResponsePartitions::default()
                .with_partition_index(reported.index)
                .with_committed_offset(reported.offset)
                .with_committed_leader_epoch(reported.leader_epoch)
                .with_metadata(Some(reported.metadata))
                .with_error_code(reported.code)
        });
        OffsetFetchResponseTopics::default().with_name(TopicName(name)).with_partitions(partitions.collect())
    });
    response.with_topics(topics.collect())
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
        let wanted = OffsetQuery { partitions, stable: body.require_stable };
        let fetched = group::fetch(&services.groups, body.group_id.0, wanted).await;
        fetched.map(|fetched| visibility.rows(fetched)).map_err(errors::of_group)
    } else {
        Err(ResponseError::GroupAuthorizationFailed)
    };
    let code = rows.as_ref().err().map_or(errors::NONE, |error| error.code());
    let per_partition = if version < GROUP_ERROR_FROM { code } else { errors::NONE };
    let rows = match rows {
        Ok(rows) => rows,
        // Without an error of the group, each partition has it.
        Err(_) if version < GROUP_ERROR_FROM => {
            let all = body.topics.as_deref().map(wanted_single).unwrap_or_default();
            all.into_iter().map(|(topic, index)| (topic, index, Ok(None))).collect()
        }
        Err(_) => Vec::new(),
    };
    let topics = by_topic(rows).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|reported| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(reported.index)
                .with_committed_offset(reported.offset)
                .with_committed_leader_epoch(if version >= 5 { reported.leader_epoch } else { -1 })
                .with_metadata(Some(reported.metadata))
                .with_error_code(if reported.code == errors::NONE { per_partition } else { reported.code })
        });
        OffsetFetchResponseTopic::default().with_name(TopicName(name)).with_partitions(partitions.collect())
    });
    let response = OffsetFetchResponse::default().with_topics(topics.collect());
    if version >= GROUP_ERROR_FROM { response.with_error_code(code) } else { response }
}

/// What is asked for, each partition once.
fn wanted<'a>(topics: impl Iterator<Item = (&'a TopicName, &'a [i32])>) -> Vec<(StrBytes, i32)> {
    let mut seen = HashSet::new();
    let partitions =
        topics.flat_map(|(name, indexes)| indexes.iter().map(move |index| (name.0.clone(), *index)));
    partitions.filter(|partition| seen.insert(partition.clone())).collect()
}

fn wanted_single(topics: &[OffsetFetchRequestTopic]) -> Vec<(StrBytes, i32)> {
    wanted(topics.iter().map(|topic| (&topic.name, topic.partition_indexes.as_slice())))
}

/// The response fields of one partition.
struct Reported {
    index: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: StrBytes,
    code: i16,
}

/// Partitions of one topic come together, whatever the order of the request.
fn by_topic(rows: Vec<Row>) -> Vec<(StrBytes, Vec<Reported>)> {
    let mut places: BTreeMap<StrBytes, usize> = BTreeMap::new();
    let mut topics: Vec<(StrBytes, Vec<Reported>)> = Vec::new();
    for (topic, index, committed) in rows {
        let place = *places.entry(topic.clone()).or_insert_with(|| {
            topics.push((topic, Vec::new()));
            topics.len() - 1
        });
        let code = committed.as_ref().err().map_or(errors::NONE, |error| error.code());
        topics[place].1.push(match committed.ok().flatten() {
            Some(committed) => Reported {
                code,
                index,
                offset: committed.offset,
                leader_epoch: committed.leader_epoch,
                metadata: committed.metadata,
            },
            None => Reported { index, offset: -1, leader_epoch: -1, metadata: StrBytes::new(), code },
        });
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
    fn partitions_are_gathered_by_topic_in_the_order_of_the_request() {
        let topics = by_topic(fetched());
        let reported: Vec<_> = topics
            .iter()
            .map(|(name, reported)| {
                (
                    &**name,
                    reported.iter().map(|reported| (reported.index, reported.offset)).collect::<Vec<_>>(),
                )
            })
            .collect();
        assert_eq!(reported, [("b", vec![(0, 7), (2, -1)]), ("a", vec![(1, -1)])]);
    }

    #[test]
    fn a_partition_that_is_named_twice_is_asked_for_once() {
        let name = |name| TopicName(StrBytes::from_static_str(name));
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
                let group = described_group(GroupId(StrBytes::from_static_str("g")), result);
                let response = OffsetFetchResponse::default().with_groups(vec![group]);
                assert!(encode_reply(1, true, &response, version).is_ok(), "version {version}");
            }
        }
    }
}
