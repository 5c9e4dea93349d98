//! A response with one list that may be very long, such as that of all topics.
//!
//! Each element is encoded as soon as it is built, and the task yields in between. So the shard's other clients are served
//! meanwhile, and the elements never exist all at once.

use std::marker::PhantomData;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;
use thalweg_engine::reactor::Io;
use thalweg_protocol::wire::Writer;

use super::{Reply, Request, RequestError};
use crate::bounds::ENCODED_BYTES_PER_TURN;

/// The encoded elements of the list.
pub(super) struct EncodedList<'a, E> {
    io: &'a Io,
    version: i16,
    per_turn: usize,
    left_in_turn: usize,
    count: usize,
    /// The elements of earlier turns.
    pieces: Vec<Bytes>,
    open: BytesMut,
    element: PhantomData<E>,
}

impl<'a, E: Encodable + Default> EncodedList<'a, E> {
    /// An empty list that yields after `per_turn` elements, or earlier if they are long.
    pub(super) fn new(io: &'a Io, version: i16, per_turn: usize) -> EncodedList<'a, E> {
        let (pieces, open) = (Vec::new(), BytesMut::new());
        EncodedList {
            io,
            version,
            per_turn,
            left_in_turn: per_turn,
            count: 0,
            pieces,
            open,
            element: PhantomData,
        }
    }

    /// Adds an element. None is one that the client may not see, which has also taken time.
    ///
    /// # Errors
    /// [`RequestError::Encode`] if a field is set that this version does not have.
    pub(super) async fn add(&mut self, element: Option<E>) -> Result<(), RequestError> {
        if let Some(element) = element {
            element.encode(&mut self.open, self.version).map_err(failed)?;
            self.count += 1;
        }
        self.left_in_turn -= 1;
        if self.open.len() >= ENCODED_BYTES_PER_TURN {
            self.pieces.push(Bytes::copy_from_slice(&self.open));
            self.open.clear();
        } else if self.left_in_turn > 0 {
            return Ok(());
        }
        self.left_in_turn = self.per_turn;
        self.io.yield_now().await;
        Ok(())
    }

    /// The response to `request`. `with_list` builds the message around a given list.
    ///
    /// # Errors
    /// The same as for [`add`](Self::add), and if the response is too long for a frame.
    pub(super) fn reply<M: Encodable>(
        self,
        request: &Request,
        with_list: impl Fn(Vec<E>) -> M,
    ) -> Result<Reply, RequestError> {
        let is_flexible = request.api.is_flexible(self.version);
        Ok(Reply::Frame(self.frame(request.correlation_id, is_flexible, with_list)?.into()))
    }

    fn frame<M: Encodable>(
        mut self,
        correlation_id: i32,
        is_flexible: bool,
        with_list: impl Fn(Vec<E>) -> M,
    ) -> Result<Vec<Bytes>, RequestError> {
        let encoded = |list| {
            let mut body = Vec::new();
            with_list(list).encode(&mut body, self.version).map(|()| body).map_err(failed)
        };
        // The first byte in which the messages with no element and with one differ is the last byte of the list's count.
        let (empty, single) = (encoded(Vec::new())?, encoded(vec![E::default()])?);
        let count_end = 1 + empty.iter().zip(&single).take_while(|(one, other)| one == other).count();
        let count_at = count_end - if is_flexible { 1 } else { size_of::<i32>() };
        let mut head = BytesMut::new();
        head.put_i32(0);
        head.put_i32(correlation_id);
        head.put_slice(if is_flexible { &[0] } else { &[] });
        head.put_slice(&empty[..count_at]);
        Writer::new(&mut head, is_flexible).count(Some(self.count)).map_err(failed)?;
        self.open.put_slice(&empty[count_end..]);
        let bytes = head.len() + self.pieces.iter().map(Bytes::len).sum::<usize>() + self.open.len();
        head[..4].copy_from_slice(&i32::try_from(bytes - 4).map_err(failed)?.to_be_bytes());
        if self.pieces.is_empty() {
            head.put_slice(&self.open);
            return Ok(vec![head.freeze()]);
        }
        let last = Some(self.open.freeze()).filter(|last| !last.is_empty());
        Ok([head.freeze()].into_iter().chain(self.pieces).chain(last).collect())
    }
}

fn failed(error: impl std::fmt::Display) -> RequestError {
    RequestError::Encode(format!("{error:#}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kafka_protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponseTopic};
    use kafka_protocol::messages::{MetadataResponse, TopicName};
    use kafka_protocol::protocol::StrBytes;
    use thalweg_engine::io::sim::{SimOptions, SimRunner, SimWorld};

    use super::*;
    use crate::api::k03_metadata::API;
    use crate::api::request::encode_reply;

    /// Metadata has fields before and after its list, and they change with the version.
    #[test]
    fn the_frame_equals_that_of_the_whole_message_in_every_version() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let io = runner.io(0).clone();
        let test = async move {
            let topic = |number: usize| {
                MetadataResponseTopic::default()
                    .with_name(Some(TopicName(StrBytes::from_string(format!("{number:0100}")))))
            };
            let with_list = |topics| {
                MetadataResponse::default()
                    .with_brokers(vec![MetadataResponseBroker::default()])
                    .with_topics(topics)
            };
            for version in API.versions.0..=API.versions.1 {
                for count in [0, 1, 127, 256, 1000] {
                    let mut list = EncodedList::new(&io, version, 7);
                    for number in 0..count {
                        list.add(Some(topic(number))).await.unwrap();
                        list.add(None).await.unwrap();
                    }
                    let (is_flexible, whole) =
                        (API.is_flexible(version), with_list((0..count).map(topic).collect()));
                    let Ok(Reply::Frame(expected)) = encode_reply(9, is_flexible, &whole, version) else {
                        panic!()
                    };
                    let pieces = list.frame(9, is_flexible, with_list).unwrap();
                    assert!(pieces.concat() == expected.pieces.concat(), "{count} in version {version}");
                    assert_eq!(pieces.len() > 1, count == 1000);
                }
            }
        };
        runner.run(0, Duration::from_secs(60), test).unwrap();
    }
}
