//! Replaces what is not UTF-8 in a request's strings with U+FFFD, as Kafka's decoder does.
//!
//! Clients on Windows send ids in the system's code page. The result must equal Java's, because a group id or a transactional
//! id is stored, and has to mean the same after a migration. Decoders never see the original bytes.

use bytes::{BufMut, Bytes};
use thalweg_messages::shape::{Shape, array, bytes, fixed, of_request, plain_array, string};
use thalweg_protocol::varint;
use thalweg_protocol::wire::WireError;
use thalweg_runtime::EventLoop;

use super::{Api, Request, k00_produce, k01_fetch, k08_offset_commit, shape};
use crate::bounds::{DECODED_BYTES_PER_TURN, INVALID_TEXT_BYTES_MAX};

// The requests that are decoded by hand, and so have no generated shape.
const PRODUCE: &Shape = &[
    string().since(3),
    fixed(6),
    array(&[string().until(12), fixed(16).since(13), array(&[fixed(4), bytes()])]),
];
const FETCH_PARTITION: &Shape = &[fixed(16), fixed(8).since(5), fixed(4).since(9), fixed(4).since(12)];
const FETCH: &Shape = &[
    fixed(4).until(14),
    fixed(8),
    fixed(4).since(3),
    fixed(1).since(4),
    fixed(8).since(7),
    array(&[string().until(12), fixed(16).since(13), array(FETCH_PARTITION)]),
    array(&[string().until(12), fixed(16).since(13), plain_array(&fixed(4))]).since(7),
    string().since(11),
];
const COMMIT_PARTITION: &Shape = &[fixed(12), fixed(4).since(6), fixed(8).since(1).until(1), string()];
const OFFSET_COMMIT: &Shape = &[
    string(),
    fixed(4).since(1),
    string().since(1),
    string().since(7),
    fixed(8).since(2).until(4),
    array(&[string().until(9), fixed(16).since(10), array(COMMIT_PARTITION)]),
];

impl Request {
    /// Replaces the invalid text in the body. Produce and Fetch are not scanned for it: they use [`decode_frame`](Self::decode_frame).
    pub(crate) fn replace_invalid_text(&mut self) {
        if self.is_scanned()
            && let Some(frame) = replaced(self.api, self.version, &self.frame, self.body_at)
        {
            self.frame = frame;
        }
    }

    fn is_scanned(&self) -> bool {
        ![k00_produce::API.key, k01_fetch::API.key].contains(&self.api.key)
    }

    /// Whether the search for invalid text needs more than one turn of the event loop.
    pub(crate) fn has_long_scan(&self) -> bool {
        self.frame.len() > DECODED_BYTES_PER_TURN && self.is_scanned()
    }

    /// Like [`replace_invalid_text`](Self::replace_invalid_text), but the search yields.
    pub(crate) async fn replace_invalid_text_in_turns(&mut self, event_loop: &impl EventLoop) {
        let is_flexible = self.api.is_flexible(self.version);
        if let Some((shape, body)) = shape_of(self.api).zip(self.frame.get(self.body_at..))
            && shape::has_invalid_strings(event_loop, shape, body, self.version, is_flexible).await
        {
            self.replace_invalid_text();
        }
    }

    /// Calls a decoder of `thalweg-protocol`, and again with the invalid text replaced if it fails on that.
    pub(super) fn decode_frame<M>(
        &self,
        decode: impl Fn(Bytes, usize, i16) -> Result<M, WireError>,
    ) -> Result<M, WireError> {
        match decode(self.frame.clone(), self.body_at, self.version) {
            Err(error @ WireError::Utf8 { .. }) => {
                let frame = replaced(self.api, self.version, &self.frame, self.body_at).ok_or(error)?;
                decode(frame, self.body_at, self.version)
            }
            decoded => decoded,
        }
    }
}

fn shape_of(api: &Api) -> Option<&'static Shape> {
    match api.key {
        key if key == k00_produce::API.key => Some(PRODUCE),
        key if key == k01_fetch::API.key => Some(FETCH),
        key if key == k08_offset_commit::API.key => Some(OFFSET_COMMIT),
        key => of_request(key),
    }
}

/// The frame with valid strings. None if it has them already, or if it is malformed or has too much invalid text, which its
/// decoder then reports.
pub(super) fn replaced(api: &Api, version: i16, frame: &[u8], body_at: usize) -> Option<Bytes> {
    let shape = shape_of(api)?;
    let (header, body) = frame.split_at_checked(body_at)?;
    let is_flexible = api.is_flexible(version);
    let invalid = shape::invalid_strings(shape, body, version, is_flexible)?;
    if !(1..=INVALID_TEXT_BYTES_MAX).contains(&invalid.iter().map(|string| string.text.len()).sum()) {
        return None;
    }
    let (mut out, mut copied) = (header.to_vec(), 0);
    for string in invalid {
        out.extend_from_slice(&body[copied..string.length_at]);
        copied = string.text.end;
        let text = lossy(&body[string.text]);
        let length = i16::try_from(text.len()).ok()?;
        if is_flexible {
            varint::put_unsigned(&mut out, u32::from(length.unsigned_abs()) + 1);
        } else {
            out.put_i16(length);
        }
        out.extend_from_slice(text.as_bytes());
    }
    out.extend_from_slice(&body[copied..]);
    Some(out.into())
}

/// Like `String::from_utf8_lossy`, except that an encoded surrogate becomes one replacement character, as in Java.
pub(crate) fn lossy(mut bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    while let Some(chunk) = bytes.utf8_chunks().next() {
        text.push_str(chunk.valid());
        bytes = match &bytes[chunk.valid().len()..] {
            [] => break,
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, rest @ ..] | [0xed, 0xa0..=0xbf, rest @ ..] => rest,
            rest => &rest[chunk.invalid().len()..],
        };
        text.push(char::REPLACEMENT_CHARACTER);
    }
    text
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
    use kafka_protocol::messages::offset_commit_request::{
        OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::messages::{FetchRequest, HeartbeatRequest, OffsetCommitRequest, ProduceRequest};
    use kafka_protocol::protocol::{self, StrBytes};

    use super::*;

    /// The expected values are those of `new String(bytes, UTF_8)`.
    #[test]
    fn invalid_bytes_are_replaced_as_in_java() {
        let cases: [(&[u8], &str); 7] = [
            (b"B\xfcro", "B\u{fffd}ro"),
            (b"\xe2\x82", "\u{fffd}"),
            (b"\xc0\x80", "\u{fffd}\u{fffd}"),
            (b"\xed\xa0\xbd\xed\xb8\x80", "\u{fffd}\u{fffd}"),
            (b"\xed\xa1x", "\u{fffd}x"),
            (b"\xf0\x9f\x98x\xc3\xa9", "\u{fffd}x\u{e9}"),
            (b"", ""),
        ];
        for (bytes, text) in cases {
            assert_eq!(lossy(bytes), text, "{}", bytes.escape_ascii());
        }
    }

    /// In every version from `first` on, a request with an invalid byte in each string becomes the one with U+FFFD there.
    fn check<R: protocol::Request>(first: i16, request: impl Fn(StrBytes, i16) -> R) {
        let api = super::super::find(R::KEY).unwrap();
        for version in first..=R::VERSIONS.max.min(api.versions.1) {
            let frame = |middle: &str| {
                let mut frame = BytesMut::from(&b"header"[..]);
                // With 126 bytes, the compact length needs a second byte after the replacement.
                request(format!("{}{middle}", "x".repeat(125)).into(), version)
                    .encode(&mut frame, version)
                    .unwrap();
                frame.freeze()
            };
            let sent = Vec::from_iter(frame("#").iter().map(|byte| if *byte == b'#' { 0xfc } else { *byte }));
            assert_eq!(replaced(api, version, &sent, 6), Some(frame("\u{fffd}")), "{} {version}", api.name);
            assert_eq!(replaced(api, version, &frame("\u{e9}"), 6), None);
        }
    }

    #[test]
    fn too_much_invalid_text_is_left_for_the_decoder_to_refuse() {
        let is_replaced = |topics: usize| {
            let topic = [&[4, 0][..], &[0xfc; 1024], &[0; 4]].concat();
            let body =
                [&[0; 6][..], &i32::try_from(topics).unwrap().to_be_bytes(), &topic.repeat(topics)].concat();
            replaced(&k00_produce::API, 2, &body, 0).is_some()
        };
        assert!(
            is_replaced(INVALID_TEXT_BYTES_MAX / 1024) && !is_replaced(INVALID_TEXT_BYTES_MAX / 1024 + 1)
        );
    }

    #[test]
    fn the_strings_of_generated_and_handwritten_requests_are_replaced() {
        check(0, |text, _| {
            HeartbeatRequest::default().with_group_id(text.clone().into()).with_member_id(text)
        });
        check(3, |text, _| {
            let partition = PartitionProduceData::default().with_records(Some(Bytes::from_static(b"\xff")));
            let topic = TopicProduceData::default().with_name(text.clone().into());
            ProduceRequest::default().with_transactional_id(Some(text.into())).with_topic_data(vec![
                topic
                    .with_partition_data(
                        vec![partition; 2]
                    );
                2
            ])
        });
        check(4, |text, version| {
            let topic = FetchTopic::default().with_topic(text.clone().into());
            let forgotten =
                ForgottenTopic::default().with_topic(text.clone().into()).with_partitions(vec![1]);
            FetchRequest::default()
                .with_topics(vec![topic.with_partitions(vec![FetchPartition::default(); 2]); 2])
                .with_forgotten_topics_data(vec![forgotten; usize::from(version >= 7)])
                .with_rack_id(text)
        });
        check(2, |text, _| {
            let partition =
                OffsetCommitRequestPartition::default().with_committed_metadata(Some(text.clone()));
            let topic = OffsetCommitRequestTopic::default().with_name(text.clone().into());
            OffsetCommitRequest::default().with_group_id(text.into()).with_topics(vec![
                topic.with_partitions(
                    vec![partition; 2]
                );
                2
            ])
        });
    }
}
