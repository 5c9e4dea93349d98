//! Decodes and encodes inter-broker and controller messages, using the codecs in `thalweg-protocol`.

use bytes::{BufMut, BytesMut};
use kafka_protocol::error::ResponseError;
use thalweg_protocol::control::Message;

use super::request::{Frame, Reply, Request, RequestError};
use super::{InterBrokerServices, control_limits};

/// The bytes of the size field, the correlation id and the count of tagged fields.
const HEAD_BYTES: usize = 9;

/// Decodes the body of `request`.
///
/// # Errors
/// [`RequestError::Malformed`].
pub(super) fn decode<M: Message>(
    services: &InterBrokerServices,
    request: &Request,
) -> Result<M, RequestError> {
    let body = request.frame.get(request.body_at..).unwrap_or_default();
    control_limits::check(M::API_KEY, request.version, body, services.controller_partitions_max)
        .map_err(|excess| RequestError::Malformed(excess.to_string()))?;
    Ok(M::decode_version(body, request.version)?)
}

/// The error code for a rejected controller request.
///
/// # Errors
/// [`RequestError::Unavailable`] if the controller must retry the request.
pub(super) fn refusal_code(error: ResponseError) -> Result<i16, RequestError> {
    if error == ResponseError::BrokerNotAvailable { Err(RequestError::Unavailable) } else { Ok(error.code()) }
}

/// Encodes `message` as the response to `request`.
///
/// # Errors
/// [`RequestError::Encode`].
pub(crate) fn reply<M: Message>(request: &Request, message: &M) -> Result<Reply, RequestError> {
    let failed = |error: &dyn ToString| RequestError::Encode(error.to_string());
    let mut frame = BytesMut::with_capacity(HEAD_BYTES);
    frame.put_i32(0);
    frame.put_i32(request.correlation_id);
    if request.version >= M::FLEXIBLE_FROM {
        frame.put_u8(0);
    }
    message.encode_version(&mut frame, request.version).map_err(|error| failed(&error))?;
    let length = i32::try_from(frame.len() - 4).map_err(|error| failed(&error))?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(Reply::Frame(Frame::from(frame.freeze())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_the_controller_has_to_repeat_closes_the_connection() {
        assert!(matches!(refusal_code(ResponseError::BrokerNotAvailable), Err(RequestError::Unavailable)));
        assert!(matches!(refusal_code(ResponseError::StaleBrokerEpoch), Ok(77)));
    }
}
