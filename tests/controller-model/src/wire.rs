//! Requests and responses with their headers, without the length that precedes them.
//!
//! Only a broker under test talks to the model, so a malformed request is a failure of that test.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, BrokerId, RequestHeader, ResponseHeader, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

/// A request whose header has been read.
pub(crate) struct Call {
    pub api: ApiKey,
    pub version: i16,
    correlation_id: i32,
    body: Bytes,
}

impl Call {
    pub fn parse(frame: &Bytes) -> Call {
        let (key, version) =
            (i16::from_be_bytes([frame[0], frame[1]]), i16::from_be_bytes([frame[2], frame[3]]));
        let (api, mut body) = (ApiKey::try_from(key).expect("a known API"), frame.clone());
        let header = RequestHeader::decode(&mut body, api.request_header_version(version));
        Call { api, version, correlation_id: header.expect("a request header").correlation_id, body }
    }

    pub fn request<R: Decodable>(&self) -> R {
        R::decode(&mut self.body.clone(), self.version).expect("a well-formed request")
    }

    pub fn respond(&self, response: &impl Encodable) -> Bytes {
        let mut frame = self.response_header();
        response.encode(&mut frame, self.version).expect("a response can be encoded");
        frame.freeze()
    }

    fn response_header(&self) -> BytesMut {
        let (mut frame, version) = (BytesMut::new(), self.api.response_header_version(self.version));
        let header = ResponseHeader::default().with_correlation_id(self.correlation_id);
        header.encode(&mut frame, version).expect("a header can be encoded");
        frame
    }
}

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

pub(crate) fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

pub(crate) fn plain_ids(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}
