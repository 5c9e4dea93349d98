//! Fuzzes records of `__consumer_offsets`: decoding never panics, and whatever decodes survives a round trip.

use thalweg_protocol::coordinator::consumer::subscribed_topics;
use thalweg_protocol::coordinator::group::Key;
use thalweg_coordinator::group::record;

pub fn run(data: &[u8]) {
    let mut written = Vec::new();
    if let Ok(key) = Key::decode(data) {
        key.encode(&mut written);
        assert_eq!(Key::decode(&written), Ok(key));
    }
    if let Ok(offset) = record::decode_offset(data) {
        written.clear();
        record::encode_offset(&mut written, &offset);
        let again = record::decode_offset(&written).expect("it was just written");
        assert_eq!(
            (again.offset, &again.metadata, again.expire_ms),
            (offset.offset, &offset.metadata, offset.expire_ms)
        );
    }
    if let Ok(group) = record::decode_group(data) {
        written.clear();
        record::encode_group(&mut written, &group);
        assert_eq!(record::decode_group(&written), Ok(group));
    }
    if let Some(topics) = subscribed_topics(data) {
        assert!(topics.iter().map(String::len).sum::<usize>() <= data.len());
    }
}
