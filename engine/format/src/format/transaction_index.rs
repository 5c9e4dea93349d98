//! The transaction index of a segment (`NNNN.txnindex`): the transactions that were aborted in it.
//! `read_committed` consumers skip their records.
//!
//! Each transaction takes 34 bytes, with big-endian integers, in the order of the abort markers:
//!
//! | bytes | field |
//! |---|---|
//! | 2 | version: 0 |
//! | 8 | producer id |
//! | 8 | first offset |
//! | 8 | last offset: that of the marker |
//! | 8 | last stable offset when the marker was written |

use bytes::Buf;

use super::Malformed;

const FORMAT: &str = "transaction index";
const VERSION: i16 = 0;
const ENTRY_BYTES: usize = 34;

/// A transaction that was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
    /// The offset of the abort marker.
    pub last_offset: i64,
    pub last_stable_offset: i64,
}

/// Encodes the file, with `transactions` in the given order.
pub fn encode(transactions: &[AbortedTransaction]) -> Vec<u8> {
    let mut out = Vec::with_capacity(transactions.len() * ENTRY_BYTES);
    for aborted in transactions {
        out.extend_from_slice(&VERSION.to_be_bytes());
        out.extend_from_slice(&aborted.producer_id.to_be_bytes());
        out.extend_from_slice(&aborted.first_offset.to_be_bytes());
        out.extend_from_slice(&aborted.last_offset.to_be_bytes());
        out.extend_from_slice(&aborted.last_stable_offset.to_be_bytes());
    }
    out
}

/// Decodes an index file, which must consist of whole entries of the known version.
pub fn decode(bytes: &[u8]) -> Result<Vec<AbortedTransaction>, Malformed> {
    let (entries, rest) = bytes.as_chunks::<ENTRY_BYTES>();
    if !rest.is_empty() {
        let at = bytes.len() - rest.len();
        let found = format!("{} bytes", rest.len());
        return Err(Malformed::byte(FORMAT, at, format!("an entry of {ENTRY_BYTES} bytes"), found));
    }
    entries.iter().enumerate().map(|(n, entry)| decode_entry(n * ENTRY_BYTES, entry)).collect()
}

fn decode_entry(at: usize, entry: &[u8; ENTRY_BYTES]) -> Result<AbortedTransaction, Malformed> {
    let mut fields = entry.as_slice();
    let version = fields.get_i16();
    if version != VERSION {
        return Err(Malformed::byte(FORMAT, at, format!("version {VERSION}"), version.to_string()));
    }
    Ok(AbortedTransaction {
        producer_id: fields.get_i64(),
        first_offset: fields.get_i64(),
        last_offset: fields.get_i64(),
        last_stable_offset: fields.get_i64(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A file from Kafka with two producers whose transactions overlap. Each aborted one transaction.
    const KAFKAS: &[u8] =
        include_bytes!("../../../tests/fixtures/kafka-3.2.0/txn/00000000000000000060.txnindex");

    #[test]
    fn reads_and_writes_what_kafka_wrote() {
        let entry = |producer_id, first_offset, last_offset, last_stable_offset| AbortedTransaction {
            producer_id,
            first_offset,
            last_offset,
            last_stable_offset,
        };
        let expected = vec![entry(1, 61, 69, 70), entry(0, 70, 78, 71)];
        assert_eq!(decode(KAFKAS), Ok(expected.clone()));
        assert_eq!(encode(&expected), KAFKAS);
    }

    #[test]
    fn a_truncated_or_newer_file_is_rejected_with_the_byte_position() {
        let error = decode(&KAFKAS[..50]).unwrap_err().to_string();
        assert!(error.contains("transaction index at byte 34") && error.contains("16 bytes"), "{error}");
        let mut newer = KAFKAS.to_vec();
        newer[35] = 1;
        let error = decode(&newer).unwrap_err().to_string();
        assert!(error.contains("byte 34") && error.contains("version 0"), "{error}");
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_round_trip_or_are_rejected(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(entries) = decode(&bytes) {
                prop_assert_eq!(encode(&entries), bytes);
            }
        }
    }
}
