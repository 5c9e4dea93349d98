//! A share consumer with one connection and one topic.

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use thalweg_messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    share_acknowledge_request as acknowledge,
};
use thalweg_net::Peer;
use uuid::Uuid;

pub(crate) const GROUP: &str = "g";
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;

/// First offset, last offset and delivery count.
pub(crate) type Got = Vec<(i64, i64, i16)>;

pub(crate) struct Member {
    pub peer: Peer,
    pub id: &'static str,
    pub topic: Uuid,
    pub partitions: Vec<i32>,
    pub epoch: i32,
}

pub(crate) fn error(code: i16) -> Option<ResponseError> {
    ResponseError::try_from_code(code)
}

/// The record ranges that a response has acquired, in all its partitions.
pub(crate) fn got(response: &ShareFetchResponse) -> Got {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let acquired = partitions.flat_map(|partition| &partition.acquired_records);
    acquired.map(|one| (one.first_offset, one.last_offset, one.delivery_count)).collect()
}

impl Member {
    pub(crate) fn new(peer: Peer, id: &'static str, topic: Uuid) -> Member {
        Member { peer, id, topic, partitions: vec![0], epoch: 0 }
    }

    /// The next request of the member's session, with a wait of one second. `batch` acknowledges records of
    /// the first partition.
    pub(crate) fn request(&mut self, max_records: i32, batch: Option<(i64, i64, i8)>) -> ShareFetchRequest {
        let partition = |index: &i32| FetchPartition { partition_index: *index, ..Default::default() };
        let mut partitions: Vec<_> = self.partitions.iter().map(partition).collect();
        if let Some((first_offset, last_offset, kind)) = batch {
            let batch = AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![kind] };
            partitions[0].acknowledgement_batches.push(batch);
        }
        ShareFetchRequest {
            group_id: Some(StrBytes::from_static_str(GROUP)),
            member_id: Some(StrBytes::from_static_str(self.id)),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: 1000,
            min_bytes: 1,
            max_records,
            batch_size: max_records,
            topics: vec![FetchTopic { topic_id: self.topic, partitions }],
            ..Default::default()
        }
    }

    pub(crate) async fn send(&mut self, request: &ShareFetchRequest) -> ShareFetchResponse {
        self.peer.client_request(78, 2, request).await.unwrap()
    }

    /// Sends the member's next request, after `change` has modified it.
    pub(crate) async fn fetch_with(
        &mut self,
        change: impl FnOnce(&mut ShareFetchRequest),
    ) -> ShareFetchResponse {
        let mut request = self.request(500, None);
        change(&mut request);
        self.send(&request).await
    }

    pub(crate) async fn fetch(&mut self, max_records: i32) -> Got {
        let request = self.request(max_records, None);
        let response = self.send(&request).await;
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        assert!(
            response.error_code == 0 && partitions.clone().all(|one| one.error_code == 0),
            "{response:?}"
        );
        got(&response)
    }

    /// Sends ShareAcknowledge, and returns the top-level error or else that of the partition.
    pub(crate) async fn acknowledge(
        &mut self,
        first_offset: i64,
        last_offset: i64,
        kind: i8,
    ) -> Option<ResponseError> {
        let batch =
            acknowledge::AcknowledgementBatch { first_offset, last_offset, acknowledge_types: vec![kind] };
        let partition = acknowledge::AcknowledgePartition {
            partition_index: self.partitions[0],
            acknowledgement_batches: vec![batch],
        };
        let topics =
            vec![acknowledge::AcknowledgeTopic { topic_id: self.topic, partitions: vec![partition] }];
        let epoch = self.next_epoch();
        let response = self.send_acknowledge(epoch, topics, kind == RENEW).await;
        error(response.error_code).or_else(|| error(response.responses[0].partitions[0].error_code))
    }

    /// Closes the member's session. Its next fetch opens another.
    pub(crate) async fn close(&mut self) {
        assert_eq!(self.send_acknowledge(-1, Vec::new(), false).await.error_code, 0);
        self.epoch = 0;
    }

    async fn send_acknowledge(
        &mut self,
        share_session_epoch: i32,
        topics: Vec<acknowledge::AcknowledgeTopic>,
        is_renew_ack: bool,
    ) -> ShareAcknowledgeResponse {
        let (group_id, member_id) =
            (Some(StrBytes::from_static_str(GROUP)), Some(StrBytes::from_static_str(self.id)));
        let request =
            ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, is_renew_ack, topics };
        self.peer.client_request(79, 2, &request).await.unwrap()
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }
}
