//! Observes a connection that a broker has accepted, and checks each response as it is sent.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};

use crate::check;

/// Matches a connection's responses to its requests. Every request of the simulation expects a response.
#[derive(Default)]
pub struct Tap {
    requests: BytesMut,
    responses: BytesMut,
    /// The API key and version of each request without a response.
    pending: VecDeque<(i16, i16)>,
}

impl Tap {
    pub fn request_bytes(&mut self, data: &[u8]) {
        self.requests.extend_from_slice(data);
        while let Some(mut request) = next_frame(&mut self.requests) {
            self.pending.push_back((request.get_i16(), request.get_i16()));
        }
    }

    pub fn response_bytes(&mut self, data: &[u8], has_tiered_storage: bool) {
        self.responses.extend_from_slice(data);
        while let Some(response) = next_frame(&mut self.responses) {
            let (key, version) = self.pending.pop_front().expect("a response has a request");
            check::response(key, version, response, has_tiered_storage);
        }
    }
}

/// Removes a complete frame from the stream, and returns it without its length prefix.
fn next_frame(stream: &mut BytesMut) -> Option<Bytes> {
    let length = 4 + u32::from_be_bytes(*stream.first_chunk()?) as usize;
    (stream.len() >= length).then(|| stream.split_to(length).freeze().slice(4..))
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use bytes::BufMut;
    use kafka_protocol::error::ResponseError;
    use kafka_protocol::messages::txn_offset_commit_response::{
        TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
    };
    use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
    use kafka_protocol::protocol::Encodable;
    use thalweg_engine_core::io::ListenOptions;

    use super::*;
    use crate::client::Client;
    use crate::cluster::Cluster;
    use crate::machine::Host;
    use crate::plan::{ControlPlane, Plan};

    /// A fake broker sends a TxnOffsetCommit response in two pieces, with `error` in its second partition.
    fn respond(version: i16, error: ResponseError) {
        let partitions =
            [0, error.code()].map(|code| TxnOffsetCommitResponsePartition::default().with_error_code(code));
        let topic = TxnOffsetCommitResponseTopic::default().with_partitions(partitions.into());
        let mut body = BytesMut::zeroed(5);
        TxnOffsetCommitResponse::default().with_topics(vec![topic]).encode(&mut body, version).unwrap();
        let mut frame = BytesMut::new();
        frame.put_u32(body.len() as u32);
        frame.put(body);
        Cluster::run(Plan::calm(0, ControlPlane::Zookeeper), async move |cluster: Rc<Cluster>| {
            let io = cluster.reactor_on(Host::broker(1));
            let (listener, _) =
                io.driver().listen(Host::broker(1).address(), ListenOptions::default()).unwrap();
            let _broker = io.clone().spawn("broker", async move {
                let (socket, _) = io.accept(listener).await.unwrap();
                socket.recv(BytesMut::with_capacity(1_000), 1_000).await.0.unwrap();
                socket.send_all(vec![frame.split_to(7).freeze()], false).await.unwrap();
                socket.send_all(vec![frame.freeze()], false).await.unwrap();
            });
            Client::new(&cluster).call(1, version, &TxnOffsetCommitRequest::default()).await.unwrap();
        });
    }

    #[test]
    fn a_code_that_kafka_returns_passes() {
        respond(3, ResponseError::CoordinatorNotAvailable);
        respond(4, ResponseError::TransactionAbortable);
    }

    #[test]
    #[should_panic = "TxnOffsetCommit version 4 is answered with NOT_ENOUGH_REPLICAS"]
    fn a_code_of_another_api_fails_the_run() {
        respond(4, ResponseError::NotEnoughReplicas);
    }

    #[test]
    #[should_panic = "TxnOffsetCommit version 3 is answered with TRANSACTION_ABORTABLE"]
    fn a_code_of_a_later_version_fails_the_run() {
        respond(3, ResponseError::TransactionAbortable);
    }
}
