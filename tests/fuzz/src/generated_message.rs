//! Fuzzes every request, response and record of `thalweg-messages`: decoding never panics, and a decoded
//! message has a stable encoding.

use bytes::Bytes;
use thalweg_messages::APIS;
use thalweg_messages::record::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};

pub fn run(data: &[u8]) {
    let [which, version, body @ ..] = data else { return };
    let api = &APIS[usize::from(*which) % APIS.len()];
    let version =
        api.versions.start() + i16::from(*version) % (api.versions.end() - api.versions.start() + 1);
    for recode in [api.recode_request, api.recode_response] {
        if let Ok(encoded) = recode(&Bytes::copy_from_slice(body), version) {
            assert!(encoded.len() <= body.len());
            assert_eq!(recode(&encoded.clone().into(), version), Ok(encoded));
        }
    }
    for codec in CONSUMER_OFFSETS.iter().chain(SHARE_GROUP_STATE) {
        let _ = (codec.key_json)(&[&codec.record_type.to_be_bytes(), body].concat());
        let _ = (codec.value_json)(&[&(version % 5).to_be_bytes(), body].concat());
    }
}
