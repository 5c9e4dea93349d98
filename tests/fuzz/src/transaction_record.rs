//! Fuzzes records of `__transaction_state`: decoding never panics, and whatever decodes survives a round trip.

use thalweg_coordinator::transaction::{Phase, record};
use thalweg_protocol::coordinator::transaction::{decode_key, encode_key};

pub fn run(data: &[u8]) {
    let mut written = Vec::new();
    if let Ok(id) = decode_key(data) {
        encode_key(&mut written, id);
        assert_eq!(decode_key(&written), Ok(id));
    }
    if let Ok(mut transaction) = record::decode_value(data) {
        if transaction.phase == Phase::Empty {
            // Kafka writes no partitions for an empty transaction.
            transaction.partitions.clear();
        }
        written.clear();
        record::encode_value(&mut written, &transaction, false);
        assert_eq!(record::decode_value(&written), Ok(transaction));
    }
}
