//! Decodes an HTTP/1.1 response as its bytes arrive (RFC 9112). Pure.

use bytes::{Buf, BytesMut};
use ureq_proto::client::state::{RecvBody, RecvResponse};
use ureq_proto::client::{Call, RecvResponseResult, SendRequestResult};
use ureq_proto::{BodyMode, http};

use crate::bounds::{BODY_BYTES_MAX, HEAD_BYTES_MAX};
use crate::error::Failure;

/// The part of a response that comes next.
#[derive(Debug)]
enum Part {
    Head(Call<RecvResponse>),
    Body(Call<RecvBody>),
    End,
}

impl Default for Part {
    /// The library decodes only after it has encoded a request. Any GET will do, because the responses to the
    /// gateway's GET and POST requests are framed alike.
    fn default() -> Part {
        let sent = Call::new(http::Request::new(())).map(|call| call.proceed()).and_then(|mut call| {
            call.write(&mut [0; 64])?;
            call.proceed()
        });
        let Ok(Some(SendRequestResult::RecvResponse(call))) = sent else { unreachable!("a GET has no body") };
        Part::Head(call)
    }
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
        matches!(self.next, Part::End)
    }

    /// Consumes as much of `received` as it can.
    pub(crate) fn decode(&mut self, received: &mut BytesMut) -> Result<(), Failure> {
        self.decode_head(received)?;
        if let Part::Body(call) = &mut self.next {
            let start = self.body.len();
            self.body.resize(start + received.len(), 0);
            let (used, decoded) = call.read(received, &mut self.body[start..]).map_err(Failure::malformed)?;
            self.body.truncate(start + decoded);
            received.advance(used);
            if call.can_proceed() {
                self.next = Part::End;
            }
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

    fn decode_head(&mut self, received: &mut BytesMut) -> Result<(), Failure> {
        let Part::Head(call) = &mut self.next else { return Ok(()) };
        let head = loop {
            let bytes = &received[..received.len().min(HEAD_BYTES_MAX)];
            let (used, head) = call.try_response(bytes, false).map_err(Failure::malformed)?;
            received.advance(used);
            match head {
                Some(head) => break head,
                None if used == 0 => return Ok(()),
                // An informational response was skipped.
                None => {}
            }
        };
        self.status = head.status().as_u16();
        self.closes = head
            .headers()
            .get("connection")
            .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
        if let Part::Head(call) = std::mem::replace(&mut self.next, Part::End)
            && let Some(RecvResponseResult::RecvBody(call)) = call.proceed()
        {
            if call.body_mode() == BodyMode::CloseDelimited {
                return Err(Failure::malformed(format!("HTTP status {} without a length", self.status)));
            }
            self.next = Part::Body(call);
        }
        Ok(())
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
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n",
            "HTTP/1.1 099 No\r\nContent-Length: 0\r\n\r\n",
            &format!("HTTP/1.1 200 OK\r\nEndless: {}", "x".repeat(HEAD_BYTES_MAX)),
            &format!("{CHUNKED}1\r\nabc\r\n"),
            &format!("{CHUNKED}0\r\nEndless: {}", "x".repeat(HEAD_BYTES_MAX)),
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
