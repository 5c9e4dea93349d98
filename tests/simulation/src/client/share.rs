//! ShareFetch and ShareAcknowledge.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_messages::share_fetch_response::PartitionData;
use thalweg_messages::{
    ShareAcknowledgeRequest, ShareFetchRequest, share_acknowledge_request, share_fetch_request,
};

use super::{Client, Identity, Reply, Topic, check, records, text};
use crate::history::RecordId;

const WAIT_MS: i32 = 200;
const RECORDS_MAX: i32 = 6;

/// An acknowledge type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// The acknowledge types, by partition and offset.
pub type Acknowledgements = BTreeMap<i32, BTreeMap<i64, AcknowledgeType>>;

/// A member's share session at one broker.
#[derive(Debug, Default)]
pub struct ShareSession {
    epoch: i32,
    partitions: BTreeSet<i32>,
}

/// One partition's result in a share response.
#[derive(Debug)]
pub struct Shared {
    pub index: i32,
    pub outcome: Reply<()>,
    /// The leader that an error names.
    pub leader: i32,
    pub is_acknowledged: bool,
    /// The acquired offsets. Those of transaction markers have no record.
    pub acquired: Vec<(i64, Option<RecordId>)>,
}

impl Client {
    /// Makes `wanted` the partitions of the session, and fetches from them. An error invalidates the session.
    pub async fn share_fetch(
        &mut self,
        broker: i32,
        (member, topic): (&Identity, &Topic),
        session: &mut ShareSession,
        wanted: &BTreeSet<i32>,
        verdicts: &Acknowledgements,
    ) -> Reply<Vec<Shared>> {
        use share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic};
        let batch = |(offset, verdict): (&i64, &AcknowledgeType)| AcknowledgementBatch {
            first_offset: *offset,
            last_offset: *offset,
            acknowledge_types: vec![*verdict as i8],
        };
        let named: BTreeSet<i32> =
            wanted.difference(&session.partitions).chain(verdicts.keys()).copied().collect();
        let partitions = named.iter().map(|index| FetchPartition {
            partition_index: *index,
            acknowledgement_batches: verdicts.get(index).into_iter().flatten().map(batch).collect(),
        });
        let topics = FetchTopic { topic_id: topic.id, partitions: partitions.collect() };
        let forgotten: Vec<i32> =
            session.partitions.union(&named).filter(|index| !wanted.contains(index)).copied().collect();
        let request = ShareFetchRequest {
            group_id: Some(text(member.group)),
            member_id: Some(text(&member.id)),
            share_session_epoch: session.epoch,
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            max_records: RECORDS_MAX,
            batch_size: RECORDS_MAX,
            share_acquire_mode: self.cluster.random(|prng| prng.pick(&[0, 0, 1])),
            topics: Vec::from_iter((!named.is_empty()).then_some(topics)),
            forgotten_topics_data: Vec::from_iter(
                (!forgotten.is_empty())
                    .then_some(ForgottenTopic { topic_id: topic.id, partitions: forgotten }),
            ),
            ..ShareFetchRequest::default()
        };
        *session = ShareSession { epoch: session.epoch + 1, partitions: wanted.clone() };
        let response = self.call(broker, 2, &request).await?;
        check(response.error_code)?;
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        Ok(partitions.map(|data| self.shared(topic, &data)).collect())
    }

    fn shared(&mut self, topic: &Topic, data: &PartitionData) -> Shared {
        let outcome = self.routed(&topic.partition(data.partition_index), check(data.error_code));
        let records: BTreeMap<i64, RecordId> = records::all_of(data.records.clone()).into_iter().collect();
        let offsets = data.acquired_records.iter().flat_map(|range| range.first_offset..=range.last_offset);
        Shared {
            index: data.partition_index,
            outcome,
            leader: data.current_leader.leader_id,
            is_acknowledged: data.acknowledge_error_code == 0,
            acquired: offsets.map(|offset| (offset, records.get(&offset).copied())).collect(),
        }
    }

    /// Sends a ShareAcknowledge. An error invalidates the session.
    pub async fn share_acknowledge(
        &mut self,
        broker: i32,
        (member, topic): (&Identity, &Topic),
        session: &mut ShareSession,
        verdicts: &Acknowledgements,
    ) -> Reply<Vec<Shared>> {
        use share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
        let batch = |(offset, verdict): (&i64, &AcknowledgeType)| AcknowledgementBatch {
            first_offset: *offset,
            last_offset: *offset,
            acknowledge_types: vec![*verdict as i8],
        };
        let partitions = verdicts.iter().map(|(index, verdicts)| AcknowledgePartition {
            partition_index: *index,
            acknowledgement_batches: verdicts.iter().map(batch).collect(),
        });
        let request = ShareAcknowledgeRequest {
            group_id: Some(text(member.group)),
            member_id: Some(text(&member.id)),
            share_session_epoch: session.epoch,
            is_renew_ack: false,
            topics: vec![AcknowledgeTopic { topic_id: topic.id, partitions: partitions.collect() }],
        };
        session.epoch += 1;
        let response = self.call(broker, 2, &request).await?;
        check(response.error_code)?;
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        let shared = partitions.map(|data| Shared {
            index: data.partition_index,
            outcome: check(data.error_code),
            leader: data.current_leader.leader_id,
            is_acknowledged: data.error_code == 0,
            acquired: Vec::new(),
        });
        Ok(shared.collect())
    }
}
