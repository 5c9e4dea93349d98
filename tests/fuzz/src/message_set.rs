//! Parses the input as an old-format message set, also with the first CRC fixed. Whatever decodes must encode
//! to the same bytes.

use thalweg_protocol::message_set::{Messages, push_message};

pub fn run(bytes: &[u8]) {
    round_trip(bytes);
    // A random CRC is never right.
    let mut fixed = bytes.to_vec();
    if let Some((head, body)) = fixed.split_at_mut_checked(16) {
        let size = u32::try_from(body.len() + 4).unwrap_or(0);
        head[8..12].copy_from_slice(&size.to_be_bytes());
        head[12..].copy_from_slice(&crc32fast::hash(body).to_be_bytes());
        round_trip(&fixed);
    }
}

fn round_trip(bytes: &[u8]) {
    let Ok(messages) = Messages::new(bytes).collect::<Result<Vec<_>, _>>() else { return };
    let mut written = Vec::new();
    messages.iter().for_each(|message| push_message(&mut written, message));
    let again: Vec<_> = Messages::new(&written).map(|message| message.expect("it was written")).collect();
    assert_eq!(again, messages);
}
