//! Decodes an HTTP/1.1 response as its bytes arrive (RFC 9112). Pure.

use bytes::{Buf, BytesMut};
use httparse::{EMPTY_HEADER, Status};

use crate::bounds::{BODY_BYTES_MAX, HEAD_BYTES_MAX};
use crate::error::Failure;

const HEADERS_MAX: usize = 64;

/// The part of a response that comes next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Part {
    #[default]
    Head,
    Data {
        left: u64,
        is_chunk: bool,
    },
    ChunkSize,
    ChunkEnd,
    Trailers,
    End,
}

/// A response, as far as it has arrived.
#[derive(Debug, Default)]
pub(crate) struct Response {
    /// 0 until the head is complete.
    pub status: u16,
    /// Whether the server closes the connection after this response.
    pub closes: bool,
    /// The part of the body that has not been taken.
    pub body: BytesMut,
    /// How much of `body` is known to hold no line break.
    searched: usize,
    next: Part,
}

impl Response {
    pub(crate) fn is_complete(&self) -> bool {
        self.next == Part::End
    }

    /// Consumes as much of `received` as it can.
    pub(crate) fn decode(&mut self, received: &mut BytesMut) -> Result<(), Failure> {
        while let Some((used, next)) = self.decode_part(received)? {
            received.advance(used);
            self.next = next;
        }
        if received.len() > HEAD_BYTES_MAX {
            return Err(Failure::malformed("its headers do not end"));
        }
        if self.body.len() > BODY_BYTES_MAX {
            return Err(Failure::ResponseTooLarge(format!(
                "the response has more than {BODY_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }

    /// Takes the next line of the body. The last one needs no line break.
    pub(crate) fn take_line(&mut self) -> Option<BytesMut> {
        let from = std::mem::replace(&mut self.searched, self.body.len());
        let end = self.body[from..].iter().position(|byte| *byte == b'\n').map(|at| from + at + 1);
        let end = end.or((self.is_complete() && !self.body.is_empty()).then_some(self.body.len()))?;
        self.searched = 0;
        Some(self.body.split_to(end))
    }

    /// The bytes that the next part has used, and the part after it. None if it needs more.
    fn decode_part(&mut self, bytes: &[u8]) -> Result<Option<(usize, Part)>, Failure> {
        Ok(match self.next {
            Part::Head => self.decode_head(bytes)?,
            Part::Data { left: 0, is_chunk } => Some((0, if is_chunk { Part::ChunkEnd } else { Part::End })),
            Part::Data { left, is_chunk } => {
                let used = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                self.body.extend_from_slice(&bytes[..used]);
                (used > 0).then_some((used, Part::Data { left: left - used as u64, is_chunk }))
            }
            Part::ChunkSize => match httparse::parse_chunk_size(bytes).map_err(Failure::malformed)? {
                Status::Complete((used, 0)) => Some((used, Part::Trailers)),
                Status::Complete((used, left)) => Some((used, Part::Data { left, is_chunk: true })),
                Status::Partial => None,
            },
            Part::ChunkEnd => match bytes.first_chunk() {
                Some(b"\r\n") => Some((2, Part::ChunkSize)),
                Some(_) => return Err(Failure::malformed("a chunk is longer than announced")),
                None => None,
            },
            Part::Trailers => match httparse::parse_headers(bytes, &mut [EMPTY_HEADER; HEADERS_MAX])
                .map_err(Failure::malformed)?
            {
                Status::Complete((used, _)) => Some((used, Part::End)),
                Status::Partial => None,
            },
            Part::End => None,
        })
    }

    fn decode_head(&mut self, bytes: &[u8]) -> Result<Option<(usize, Part)>, Failure> {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let Status::Complete(used) = head.parse(bytes).map_err(Failure::malformed)? else { return Ok(None) };
        let value = |name: &str| {
            let header = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
            Some(String::from_utf8_lossy(header.value).to_lowercase())
        };
        self.status = head.code.unwrap_or_default();
        self.closes = value("connection").is_some_and(|value| value == "close");
        let body = match (value("transfer-encoding").as_deref(), value("content-length")) {
            (Some("chunked"), _) => Part::ChunkSize,
            (None, Some(length)) => {
                Part::Data { left: length.parse().map_err(Failure::malformed)?, is_chunk: false }
            }
            _ => return Err(Failure::malformed(format!("HTTP status {} without a length", self.status))),
        };
        Ok(Some((used, body)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: Chunked\r\n\r\n";

    fn decoded(text: &str) -> Result<Response, Failure> {
        let mut response = Response::default();
        response.decode(&mut text.into()).map(|()| response)
    }

    #[test]
    fn an_empty_response_is_complete_with_its_head() {
        let response = decoded("HTTP/1.1 503 No\r\nConnection: Close\r\nContent-Length: 0\r\n\r\n").unwrap();
        assert!(response.is_complete() && response.closes && response.status == 503);
    }

    #[test]
    fn a_response_without_valid_framing_is_refused() {
        for text in [
            "SSH-2.0\r\n",
            "HTTP/1.0 200 OK\r\n\r\n{}",
            "HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\nContent-Length: 0\r\n\r\n",
            &format!("HTTP/1.1 200 OK\r\nEndless: {}", "x".repeat(HEAD_BYTES_MAX)),
            &format!("{CHUNKED}1\r\nabc"),
            &format!("{CHUNKED}{}\r\n", "f".repeat(17)),
        ] {
            assert!(decoded(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn the_lines_are_the_same_however_the_bytes_arrive(
            chunks in prop::collection::vec("[a0\r\n]{1,20}", 0..6),
            trailer in "(Grpc-Trailer: x\r\n)?",
            is_chunked: bool,
            step in 1..200_usize,
        ) {
            let body = chunks.concat();
            let framed: String = chunks.iter().map(|one| format!("{:x}\r\n{one}\r\n", one.len())).collect();
            let text = match is_chunked {
                true => format!("{CHUNKED}{framed}0\r\n{trailer}\r\n"),
                false => format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()),
            };
            let (mut response, mut received, mut lines) = (Response::default(), BytesMut::new(), Vec::new());
            for part in text.as_bytes().chunks(step) {
                prop_assert!(!response.is_complete());
                received.extend_from_slice(part);
                response.decode(&mut received).unwrap();
                lines.extend(std::iter::from_fn(|| response.take_line()));
            }
            prop_assert!(response.is_complete() && received.is_empty());
            prop_assert_eq!(lines, body.split_inclusive('\n').collect::<Vec<_>>());
        }
    }
}
