//! Logs that still have messages of the record formats 0 and 1.

use thalweg_protocol::batch::{Codec, TimestampType};
use thalweg_protocol::message_set::{Message, push_message};

use super::dead_letters::{COPY, ENABLE, TOPIC, letters};
use super::member::{REJECT, got};
use super::rig::{Rig, run};

/// A message in an old format. With `inside`, it is a compressed wrapper of messages at those offsets.
fn message(format: i8, offset: i64, inside: &[i64]) -> Vec<u8> {
    let set: Vec<u8> = inside.iter().flat_map(|offset| message(format, *offset, &[])).collect();
    let (codec, value) = match u8::try_from(set.len()).unwrap() {
        0 => (Codec::None, b"v".to_vec()),
        // A Snappy block of one literal.
        length => (Codec::Snappy, [&[length, 60 << 2, length - 1], &set[..]].concat()),
    };
    let message = Message {
        offset,
        format,
        codec: Some(codec),
        timestamp_type: TimestampType::CreateTime,
        timestamp: 4_000_000_000_000,
        key: Some(b"k"),
        value: Some(&value),
    };
    let mut stored = Vec::new();
    push_message(&mut stored, &message);
    stored
}

/// The offsets 0 to 7 without 4, which compaction has removed.
fn messages() -> [Vec<u8>; 4] {
    [message(0, 0, &[]), message(0, 3, &[1, 2, 3]), message(1, 6, &[0, 1]), message(1, 7, &[])]
}

async fn store(rig: &Rig) {
    rig.with_log(("work", 0), async |log| {
        log.begin_epoch(0, false);
        log.append_as_follower(messages().concat().into()).await.unwrap();
        log.begin_epoch(0, true);
    })
    .await;
    rig.pause(1).await;
}

/// Old formats have no record count where a v2 batch has one, and a message may be shorter than a batch header.
#[test]
fn every_record_of_an_old_format_is_delivered_in_its_message() {
    run(async |rig| {
        store(&rig).await;
        let mut member = rig.member("a").await;
        for (offset, index) in [(0, 0), (1, 1), (2, 1), (3, 1), (5, 2), (6, 2), (7, 3)] {
            let response =
                member.fetch_with(|fetch| (fetch.max_records, fetch.share_acquire_mode) = (1, 1)).await;
            assert_eq!(got(&response), [(offset, offset, 1)]);
            assert_eq!(response.responses[0].partitions[0].records, messages()[index]);
        }
    });
}

#[test]
fn dead_letters_copy_records_of_old_formats() {
    run(async |rig| {
        rig.create_topic("dlq.work", &[(ENABLE, "true")]).await;
        rig.set_group(TOPIC, "dlq.work").await;
        rig.set_group(COPY, "true").await;
        store(&rig).await;
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        assert_eq!(member.fetch(100).await, [(0, 17, 1)]);
        assert_eq!(member.acknowledge(5, 8, REJECT).await, None);
        let letters = letters(&rig, "dlq.work").await;
        let starts = Vec::from_iter(letters.iter().filter_map(|letter| letter.split("|g|").next()));
        assert_eq!(starts, ["k 1 work|0|5", "k 1 work|0|6", "k 1 work|0|7", "k0 5 work|0|8"]);
    });
}
