//! The headers of a consumed record. The `rdkafka` crate's accessor panics on a name that is not UTF-8, which brokers accept.

use std::borrow::Cow;
use std::ffi::CStr;
use std::{ptr, slice};

use rdkafka::bindings::{rd_kafka_header_get_all, rd_kafka_message_headers};
use rdkafka::message::BorrowedMessage;
use rdkafka::types::RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR as NO_ERROR;

/// The name and value of each header. Invalid bytes of a name become replacement characters.
pub fn all<'a>(message: &'a BorrowedMessage<'_>) -> Vec<(Cow<'a, str>, Option<&'a [u8]>)> {
    let mut headers = ptr::null_mut();
    // SAFETY: The message is alive while it is borrowed, and `headers` is a valid place for the result.
    if unsafe { rd_kafka_message_headers(message.ptr(), &raw mut headers) } != NO_ERROR {
        return Vec::new();
    }
    let header = |index| {
        let (mut name, mut value, mut bytes) = (ptr::null(), ptr::null(), 0);
        // SAFETY: The headers belong to the message, which outlives `'a`, and nothing changes them. After a success, `name` is a
        // NUL-terminated string in them, and `value` is null or points to `bytes` bytes in them.
        unsafe {
            if rd_kafka_header_get_all(headers, index, &raw mut name, &raw mut value, &raw mut bytes)
                != NO_ERROR
            {
                return None;
            }
            let value = (!value.is_null()).then(|| slice::from_raw_parts(value.cast::<u8>(), bytes));
            Some((CStr::from_ptr(name).to_string_lossy(), value))
        }
    };
    (0..).map_while(header).collect()
}
