//! The entry point of the fuzz target.

use bytes::BytesMut;

use crate::http::Response;
use crate::key::{Keys, decode_node};
use crate::message::{
    KeyValue, Lease, Login, Members, Range, Txn, Watch, cluster_id, decode, decode_error, decode_streamed,
};

/// Passes any bytes to every parser of etcd's responses. It panics only if one has a bug.
pub fn check_response(data: &[u8]) {
    for head in ["", "HTTP/1.1 200 OK\r\n", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"] {
        let (mut response, mut received) = (Response::default(), BytesMut::from(head));
        for part in data.chunks(data.len() / 3 + 1) {
            received.extend_from_slice(part);
            if response.decode(&mut received).is_err() {
                break;
            }
            std::iter::from_fn(|| response.take_line()).for_each(|line| check_json(&line));
        }
    }
    for start in ["", r#"{"header":{},"kvs":[{"version":""#, r#"{"result":{"events":[{"kv":{"key":""#] {
        check_json(&[start.as_bytes(), data].concat());
    }
    drop((Keys("").path(data), decode_node(KeyValue { value: data.to_vec(), ..KeyValue::default() })));
}

fn check_json(json: &[u8]) {
    drop(decode::<Txn>(json).map(|txn| (txn.previous_version(0), txn.into_ranges(1))));
    drop(decode::<Range>(json).map(|mut range| range.kvs.pop().map(decode_node)));
    drop((cluster_id(json), decode::<Members>(json), decode::<Login>(json), decode_streamed::<Lease>(json)));
    for failure in decode_streamed::<Watch>(json).err().into_iter().chain([decode_error(json)]) {
        assert!(!failure.to_string().contains(char::is_control), "a server's text breaks a log line");
    }
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #[test]
        fn no_mixture_of_a_responses_parts_panics(
            text in r#"(\r\n|\n|[0-9f@-]{1,17}|["{}\[\],:]|"\}\]\}|Content-Length: |\{"message":"|\\n|YQ==){0,12}"#,
        ) {
            super::check_response(text.as_bytes());
        }
    }
}
