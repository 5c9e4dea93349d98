//! Decodes and encodes a message with one list that may be very long, such as that of all topics.
//!
//! The codecs take only whole messages. So each turn of the event loop handles a message with a part of the list, and the parts are
//! joined. A short list is one part, and takes no further turn.

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{self, Decodable};
use thalweg_protocol::wire::{WireError, Writer};
use thalweg_runtime::bounds::STEPS_PER_TURN_MAX;
use thalweg_runtime::{EventLoop, Turns};

use super::shape::{self, SplitArray};
use super::{Api, Reply, Request, RequestError};
use crate::bounds::DECODED_BYTES_PER_TURN;

/// The bytes of a frame's size field.
const SIZE_BYTES: usize = 4;

impl Request {
    /// Like [`decode_as`](Self::decode_as). `list` selects the message's first array.
    ///
    /// # Errors
    /// The same as for `decode`.
    pub(super) async fn decode_in_turns<M: Decodable + protocol::Request, E>(
        &self,
        event_loop: &impl EventLoop,
        version: i16,
        list: fn(&mut M) -> &mut Vec<E>,
    ) -> Result<M, RequestError> {
        assert_eq!(M::KEY, self.api.key, "the shape that is checked must be the decoder's");
        let decode = |mut body| {
            M::decode(&mut body, version).map_err(|error| RequestError::Malformed(error.to_string()))
        };
        decode_parts(event_loop, self.api, version, self.body(), list, decode).await
    }

    /// Like [`decode_in_turns`](Self::decode_in_turns). If `list` has only one element, its first array, `inner`, is split instead.
    ///
    /// # Errors
    /// The same as for `decode`.
    pub(super) async fn decode_nested_in_turns<M: Decodable + protocol::Request, E: 'static, I>(
        &self,
        event_loop: &impl EventLoop,
        list: fn(&mut M) -> &mut Vec<E>,
        inner: fn(&mut E) -> &mut Vec<I>,
    ) -> Result<M, RequestError> {
        assert_eq!(M::KEY, self.api.key, "the shape that is checked must be the decoder's");
        decode_nested(event_loop, self.api, self.version, self.body(), list, inner).await
    }

    /// Like [`decode_in_turns`](Self::decode_in_turns), with a hand-written decoder.
    ///
    /// # Errors
    /// The same as for `decode`.
    pub(super) async fn read_in_turns<M, E>(
        &self,
        event_loop: &impl EventLoop,
        read: fn(&[u8]) -> Result<M, WireError>,
        list: fn(&mut M) -> &mut Vec<E>,
    ) -> Result<M, RequestError> {
        decode_parts(event_loop, self.api, self.version, self.body(), list, |body| Ok(read(&body)?)).await
    }

    /// The response with `elements`, which never exist all at once. None is one that the client may not see, which has also taken
    /// time. `reply` encodes the response around a given list; nothing else in it may change between calls.
    ///
    /// # Errors
    /// Those of `reply`, and if the response is too long for a frame.
    pub(super) async fn reply_in_turns<E>(
        &self,
        event_loop: &impl EventLoop,
        elements: impl Iterator<Item = Option<E>>,
        reply: impl Fn(Vec<E>) -> Result<Reply, RequestError>,
    ) -> Result<Reply, RequestError> {
        encode_parts(event_loop, self.api.is_flexible(self.version), elements, reply).await
    }

    /// Like [`reply_in_turns`](Self::reply_in_turns), if the long lists are the `inner` ones of the response's `elements`.
    ///
    /// # Errors
    /// The same as for `reply_in_turns`.
    pub(super) async fn reply_nested_in_turns<E: Clone, I>(
        &self,
        event_loop: &impl EventLoop,
        elements: Vec<E>,
        inner: fn(&mut E) -> &mut Vec<I>,
        reply: impl Fn(Vec<E>) -> Result<Reply, RequestError>,
    ) -> Result<Reply, RequestError> {
        encode_nested(event_loop, self.api.is_flexible(self.version), elements, inner, reply).await
    }
}

async fn decode_parts<M, E>(
    event_loop: &impl EventLoop,
    api: &Api,
    version: i16,
    body: Bytes,
    list: fn(&mut M) -> &mut Vec<E>,
    decode: impl Fn(Bytes) -> Result<M, RequestError>,
) -> Result<M, RequestError> {
    let array = check_and_split(event_loop, api, version, &body).await?;
    decode_split(event_loop, api.is_flexible(version), body, array, list, decode).await
}

async fn decode_nested<M: Decodable, E: 'static, I>(
    event_loop: &impl EventLoop,
    api: &Api,
    version: i16,
    body: Bytes,
    list: fn(&mut M) -> &mut Vec<E>,
    inner: fn(&mut E) -> &mut Vec<I>,
) -> Result<M, RequestError> {
    let is_flexible = api.is_flexible(version);
    let decode = |mut body: Bytes| {
        M::decode(&mut body, version).map_err(|error| RequestError::Malformed(error.to_string()))
    };
    match check_and_split(event_loop, api, version, &body).await? {
        Some(SplitArray { inner: Some(array), .. }) => {
            decode_split(
                event_loop,
                is_flexible,
                body,
                Some(*array),
                |message: &mut M| inner(&mut list(message)[0]),
                decode,
            )
            .await
        }
        array => decode_split(event_loop, is_flexible, body, array, list, decode).await,
    }
}

/// Checks the shape of `body`. Returns its first array, unless it is short enough for one turn.
async fn check_and_split(
    event_loop: &impl EventLoop,
    api: &Api,
    version: i16,
    body: &[u8],
) -> Result<Option<SplitArray>, RequestError> {
    if body.len() <= DECODED_BYTES_PER_TURN {
        return shape::check(api, body, version).map(|()| None);
    }
    shape::check_in_turns(event_loop, api, body, version).await
}

/// Decodes a checked body, one part of `array` per turn. `list` selects that array.
async fn decode_split<M, E>(
    event_loop: &impl EventLoop,
    is_flexible: bool,
    body: Bytes,
    array: Option<SplitArray>,
    list: impl Fn(&mut M) -> &mut Vec<E>,
    decode: impl Fn(Bytes) -> Result<M, RequestError>,
) -> Result<M, RequestError> {
    // Each part repeats the other fields, so they must be short.
    let array = array
        .filter(|array| array.parts.len() > 1 && body.len() - array.whole.len() <= DECODED_BYTES_PER_TURN);
    let Some(SplitArray { whole, parts, .. }) = array else { return decode(body) };
    let decode_part = |count, elements: &[u8]| {
        let count = encoded_count(count, is_flexible)?;
        decode([&body[..whole.start], &count, elements, &body[whole.end..]].concat().into())
    };
    let mut message = decode_part(0, &[])?;
    list(&mut message).reserve_exact(parts.iter().map(|(count, _)| count).sum());
    for (count, part) in parts {
        event_loop.pause().await;
        list(&mut message).append(list(&mut decode_part(count, &body[part])?));
    }
    Ok(message)
}

async fn encode_parts<E>(
    event_loop: &impl EventLoop,
    is_flexible: bool,
    elements: impl Iterator<Item = Option<E>>,
    reply: impl Fn(Vec<E>) -> Result<Reply, RequestError>,
) -> Result<Reply, RequestError> {
    let encode = |list: Vec<E>| Ok::<_, RequestError>((list.len(), message(reply(list)?)?));
    let (mut turns, mut parts, mut open) = (Turns::for_long_steps(event_loop), Vec::new(), Vec::new());
    for element in elements {
        open.extend(element);
        if turns.count_step() {
            if !open.is_empty() {
                parts.push(encode(std::mem::take(&mut open))?);
            }
            event_loop.pause().await;
        }
    }
    if parts.is_empty() {
        return reply(open);
    }
    parts.push(encode(open)?);
    Ok(Reply::Frame(join(&encode(Vec::new())?.1, &parts, is_flexible)?.into()))
}

async fn encode_nested<E: Clone, I>(
    event_loop: &impl EventLoop,
    is_flexible: bool,
    mut elements: Vec<E>,
    inner: fn(&mut E) -> &mut Vec<I>,
    reply: impl Fn(Vec<E>) -> Result<Reply, RequestError>,
) -> Result<Reply, RequestError> {
    if elements.iter_mut().map(|element| 1 + inner(element).len()).sum::<usize>() <= STEPS_PER_TURN_MAX {
        return reply(elements);
    }
    let (mut turns, mut parts) = (Turns::for_long_steps(event_loop), Vec::new());
    for mut element in elements {
        let list = std::mem::take(inner(&mut element)).into_iter().map(Some);
        let reply_with = |list| {
            let mut element = element.clone();
            *inner(&mut element) = list;
            reply(vec![element])
        };
        parts.push((1, message(encode_parts(event_loop, is_flexible, list, reply_with).await?)?));
        turns.step().await;
    }
    Ok(Reply::Frame(join(&message(reply(Vec::new())?)?, &parts, is_flexible)?.into()))
}

/// The bytes of a response without its size field.
fn message(reply: Reply) -> Result<Bytes, RequestError> {
    let Reply::Frame(frame) = reply else { return Err(failed("a part of a list is not a frame")) };
    Ok(match &frame.pieces[..] {
        [whole] => whole.slice(SIZE_BYTES..),
        pieces => Bytes::from(pieces.concat()).slice(SIZE_BYTES..),
    })
}

/// Joins messages without size fields into one frame. `empty` has no element, and the first of `parts` has some.
fn join(empty: &Bytes, parts: &[(usize, Bytes)], is_flexible: bool) -> Result<Vec<Bytes>, RequestError> {
    let count = |count| encoded_count(count, is_flexible);
    let common =
        |one: &[u8], other: &[u8]| one.iter().zip(other).take_while(|(one, other)| one == other).count();
    // Two messages first differ where their counts do.
    let (zero, (first_count, first)) = (count(0)?, &parts[0]);
    let count_at = common(empty, first) - common(&zero, &count(*first_count)?);
    let tail = empty.slice(count_at + zero.len()..);
    let mut pieces = Vec::with_capacity(parts.len() + 2);
    for (elements, part) in parts {
        pieces.push(part.slice(count_at + count(*elements)?.len()..part.len() - tail.len()));
    }
    pieces.push(tail);
    pieces.retain(|piece| !piece.is_empty());
    let total = count(parts.iter().map(|(count, _)| count).sum())?;
    let size = count_at + total.len() + pieces.iter().map(Bytes::len).sum::<usize>();
    let size = i32::try_from(size).map_err(failed)?.to_be_bytes();
    pieces.insert(0, [&size, &empty[..count_at], &total].concat().into());
    Ok(pieces)
}

fn encoded_count(count: usize, is_flexible: bool) -> Result<BytesMut, RequestError> {
    let mut encoded = BytesMut::new();
    Writer::new(&mut encoded, is_flexible).count(Some(count)).map_err(failed)?;
    Ok(encoded)
}

fn failed(error: impl std::fmt::Display) -> RequestError {
    RequestError::Encode(format!("{error:#}"))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
    use kafka_protocol::messages::metadata_response::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };
    use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
    use kafka_protocol::protocol::{Encodable, StrBytes};
    use thalweg_messages::list_offsets_request::ListOffsetsTopic;
    use thalweg_messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
    use thalweg_messages::{ListOffsetsRequest, OffsetFetchRequest};
    use thalweg_runtime::testing::{FakeLoop, at_once};

    use super::*;
    use crate::api::{encode_reply, k02_list_offsets, k03_metadata, k09_offset_fetch};

    fn name(number: usize) -> StrBytes {
        StrBytes::from_string(format!("{number:030}"))
    }

    fn bytes(reply: Result<Reply, RequestError>) -> Vec<u8> {
        let Ok(Reply::Frame(frame)) = reply else { panic!("{reply:?}") };
        frame.pieces.concat()
    }

    /// Metadata has fields before and after its list, and they change with the version.
    #[test]
    fn the_frame_equals_that_of_the_whole_message_in_every_version() {
        const TURN: usize = STEPS_PER_TURN_MAX;
        let api = &k03_metadata::API;
        let topic = |number| MetadataResponseTopic::default().with_name(Some(TopicName(name(number))));
        let response = MetadataResponse::default().with_brokers(vec![MetadataResponseBroker::default()]);
        for version in api.versions.0..=api.versions.1 {
            let is_flexible = api.is_flexible(version);
            let reply = |topics| encode_reply(9, is_flexible, &response.clone().with_topics(topics), version);
            for (hidden, count) in [
                (0, 0),
                (0, 1),
                (0, TURN),
                (TURN, TURN),
                (TURN - 1, 2 * TURN + 7),
                (2 * TURN - 127, 3 * TURN),
            ] {
                let (fake, elements) =
                    (FakeLoop::default(), (0..count).map(|at| (at >= hidden).then(|| topic(at))));
                let joined = bytes(at_once(encode_parts(&fake, is_flexible, elements, reply)));
                assert!(
                    joined == bytes(reply((hidden..count).map(topic).collect())),
                    "{count} in version {version}"
                );
                assert_eq!(fake.pauses.get(), count / TURN);
            }
        }
    }

    #[test]
    fn a_frame_with_long_inner_lists_equals_that_of_the_whole_message() {
        let partition = |index| MetadataResponsePartition::default().with_partition_index(index);
        let topics = [2500, 0, 3, 1024].map(|count| {
            MetadataResponseTopic::default()
                .with_name(Some(TopicName(name(7))))
                .with_partitions((0..count).map(partition).collect())
        });
        for (version, is_flexible) in [(8, false), (12, true)] {
            let reply = |topics| {
                encode_reply(9, is_flexible, &MetadataResponse::default().with_topics(topics), version)
            };
            let fake = FakeLoop::default();
            let joined =
                encode_nested(&fake, is_flexible, topics.to_vec(), |topic| &mut topic.partitions, reply);
            assert!(bytes(at_once(joined)) == bytes(reply(topics.to_vec())));
            assert_eq!(fake.pauses.get(), 3);
        }
    }

    /// Compares with the decoder of the whole message, and returns the number of pauses.
    fn pauses<M: Encodable + Decodable + PartialEq, E>(
        api: &Api,
        version: i16,
        message: &M,
        trailing_bytes: usize,
        list: fn(&mut M) -> &mut Vec<E>,
    ) -> usize {
        let (mut body, fake) = (BytesMut::new(), FakeLoop::default());
        message.encode(&mut body, version).unwrap();
        let truncated = Bytes::copy_from_slice(&body[..body.len() - 1]);
        body.resize(body.len() + trailing_bytes, 0);
        let decode = |mut body: Bytes| M::decode(&mut body, version).map_err(failed);
        assert!(at_once(decode_parts(&FakeLoop::default(), api, version, truncated, list, decode)).is_err());
        let joined = at_once(decode_parts(&fake, api, version, body.clone().freeze(), list, decode));
        assert!(joined.unwrap() == decode(body.freeze()).unwrap(), "version {version}");
        fake.pauses.get()
    }

    #[test]
    fn a_request_equals_its_parts_in_every_version() {
        let api = &k02_list_offsets::API;
        let topic = |number| ListOffsetsTopic { name: name(number), partitions: vec![Default::default(); 2] };
        for version in 1..=api.versions.1 {
            for (count, expected) in [(0, 0..1), (100, 0..1), (3000, 7..12)] {
                let request = ListOffsetsRequest {
                    replica_id: 7,
                    topics: (0..count).map(topic).collect(),
                    ..Default::default()
                };
                assert!(expected.contains(&pauses(api, version, &request, 0, |body| &mut body.topics)));
            }
        }
    }

    /// A consumer's OffsetFetch has one group, so splitting the list of groups left all its topics in one turn.
    #[test]
    fn the_list_in_an_only_element_is_decoded_in_parts() {
        let api = &k09_offset_fetch::API;
        let list: fn(&mut OffsetFetchRequest) -> &mut Vec<_> = |body| &mut body.groups;
        for version in 8..=api.versions.1 {
            let decode = |fake: &FakeLoop, body| {
                at_once(decode_nested(fake, api, version, body, list, |group| {
                    group.topics.get_or_insert_default()
                }))
            };
            let topic =
                |index| OffsetFetchRequestTopics { partition_indexes: vec![index; 9], ..Default::default() };
            for (groups, topics, pauses) in
                [(0, None, 0..1), (1, None, 0..1), (1, Some(3000), 6..9), (3, Some(3000), 3..4)]
            {
                let topics = topics.map(|count| (0..count).map(topic).collect());
                let group = OffsetFetchRequestGroup { group_id: name(7), topics, ..Default::default() };
                let request = OffsetFetchRequest {
                    groups: vec![group; groups],
                    require_stable: true,
                    ..Default::default()
                };
                let (mut body, fake) = (BytesMut::new(), FakeLoop::default());
                request.encode(&mut body, version).unwrap();
                let body = body.freeze();
                let whole = OffsetFetchRequest::decode(&mut body.clone(), version).unwrap();
                assert!(decode(&fake, body.clone()).unwrap() == whole, "version {version}");
                assert!(pauses.contains(&fake.pauses.get()), "{groups} groups in version {version}");
                assert!(decode(&fake, body.slice(..body.len() - 1)).is_err());
            }
        }
    }

    #[test]
    fn a_request_with_many_bytes_outside_its_list_is_not_split() {
        let topic = |number| MetadataRequestTopic::default().with_name(Some(TopicName(name(number))));
        for (topics, scan_pauses) in [(None, 0), (Some((0..3000).map(topic).collect()), 2)] {
            let (api, request) = (&k03_metadata::API, MetadataRequest::default().with_topics(topics));
            assert_eq!(
                pauses(api, 12, &request, DECODED_BYTES_PER_TURN, |body| body.topics.get_or_insert_default()),
                scan_pauses
            );
        }
    }
}
