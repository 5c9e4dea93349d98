//! Parses the input as a metadata record, also with a valid frame header. Whatever decodes must survive a
//! round trip in the lowest version that can express it.

use thalweg_engine_core::format::metadata_record::{EncodeError, MetadataRecord};

pub fn run(data: &[u8]) {
    let Some(input) = crate::parts::<(u8, u8, &[u8])>(data) else { return };
    let (key, version, body) = input;
    round_trip(body);
    round_trip(&[&[1, key % 20, version % 4], body].concat());
}

fn round_trip(value: &[u8]) {
    let Ok(record) = MetadataRecord::decode(value) else { return };
    let mut again = Vec::new();
    match record.encode(&mut again) {
        Ok(()) => assert_eq!(MetadataRecord::decode(&again), Ok(record)),
        Err(error) => assert!(matches!(error, EncodeError::TooLong { .. }) && again.is_empty()),
    }
}
