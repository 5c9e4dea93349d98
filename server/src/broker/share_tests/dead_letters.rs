//! Dead-letter topics (KIP-1191).

use thalweg_engine_core::log::ReadRequest;
use thalweg_metadata::ConfigResource;
use thalweg_protocol::batch::{BatchHeaderWalker, Record};
use thalweg_share::bounds::DEAD_LETTER_BACKOFF_MAX;

use super::member::{ACCEPT, REJECT, RELEASE};
use super::rig::{Rig, batch, crash_after, run, run_on, run_with};

pub(super) const TOPIC: &str = "errors.deadletterqueue.topic.name";
pub(super) const COPY: &str = "errors.deadletterqueue.copy.record.enable";
pub(super) const ENABLE: &str = "errors.deadletterqueue.group.enable";

/// The key, the length of the value and the values of the headers.
fn describe(record: Record<'_>) -> String {
    let text =
        |bytes: Option<&[u8]>| bytes.map_or("-".to_owned(), |bytes| String::from_utf8_lossy(bytes).into());
    let headers: Vec<_> = record.headers.map(|header| text(header.value)).collect();
    format!("{} {} {}", text(record.key), record.value.map_or(0, <[u8]>::len), headers.join("|"))
}

/// The records in partition 0 of `topic`, after waiting for any retry.
pub(super) async fn letters(rig: &Rig, topic: &str) -> Vec<String> {
    rig.pause(DEAD_LETTER_BACKOFF_MAX.as_secs() + 1).await;
    let request = ReadRequest { offset: 0, max_bytes: 1 << 20, at_least_one: true, once: false };
    let bytes =
        rig.with_log((topic, 0), async move |log| log.read(request).await.unwrap().bytes.concat()).await;
    let (mut batches, mut letters) = (BatchHeaderWalker::checked(&bytes), Vec::new());
    while let Some(batch) = batches.next_view() {
        letters.extend(batch.unwrap().1.records().unwrap().map(|record| describe(record.unwrap())));
    }
    letters
}

#[test]
fn rejected_records_and_those_at_the_delivery_limit_get_dead_letters_with_kafkas_headers() {
    run(async |rig| {
        rig.create_topic("dlq.work", &[(ENABLE, "true")]).await;
        rig.set_group(TOPIC, "dlq.work").await;
        rig.set_group("share.delivery.count.limit", "2").await;
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        member.fetch(10).await;
        for (first, last, kind) in [(0, 0, REJECT), (1, 1, RELEASE), (2, 9, ACCEPT)] {
            assert_eq!(member.acknowledge(first, last, kind).await, None);
        }
        assert_eq!(member.fetch(10).await, [(1, 1, 2)]);
        drop(member);
        let expected = [
            "- 0 work|0|0|g|1|Offset rejected by client.",
            "- 0 work|0|1|g|2|Offset delivery count exceeded the threshold.",
        ];
        assert_eq!(letters(&rig, "dlq.work").await, expected);
        assert_eq!((rig.total(|s| s.dead_letters), rig.total(|s| s.delivery_limit_reached)), (2, 1));
    });
}

#[test]
fn dead_letters_copy_records_from_compressed_batches_and_only_if_they_fit() {
    run(async |rig| {
        rig.create_topic("dlq.work", &[(ENABLE, "true"), ("max.message.bytes", "1000")]).await;
        rig.set_group(TOPIC, "dlq.work").await;
        rig.set_group(COPY, "true").await;
        rig.set(ConfigResource::Topic("work".to_owned()), "compression.type", "zstd").await;
        rig.append(0, batch(0, 3, &[7; 500]).build()).await;
        rig.append(0, batch(0, 1, &[7; 1000]).build()).await;
        let mut member = rig.member("a").await;
        let response = member.fetch_with(|_| ()).await;
        assert!(response.responses[0].partitions[0].records.len() < 1000, "not compressed");
        assert_eq!(member.acknowledge(1, 3, REJECT).await, None);
        let starts: Vec<_> = letters(&rig, "dlq.work")
            .await
            .iter()
            .map(|letter| letter[..letter.find("|g|").unwrap()].to_owned())
            .collect();
        assert_eq!(starts, ["k1 500 work|0|1", "k2 500 work|0|2", "- 0 work|0|3"]);
    });
}

/// Kafka, in contrast, archives the record when writing its dead letter fails.
#[test]
fn a_record_is_not_archived_until_its_dead_letter_is_stored_also_across_a_crash() {
    let crashed = crash_after(async |rig| {
        rig.create_topic("other", &[(ENABLE, "true")]).await;
        rig.create_topic("dlq.closed", &[]).await;
        rig.set_group(TOPIC, "dlq.missing").await;
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        member.fetch(10).await;
        assert_eq!(
            (member.acknowledge(0, 0, REJECT).await, member.acknowledge(1, 9, ACCEPT).await),
            (None, None)
        );
        for refusing in ["other", "dlq.closed"] {
            rig.set_group(TOPIC, refusing).await;
            assert_eq!(
                (letters(&rig, refusing).await.len(), rig.total(|s| s.in_flight_records as u64)),
                (0, 10)
            );
        }
    });
    run_on(&crashed, &[], async |rig| {
        let mut member = rig.member("b").await;
        assert_eq!(member.fetch(10).await, []);
        rig.set(ConfigResource::Topic("dlq.closed".to_owned()), ENABLE, "true").await;
        assert_eq!(
            (letters(&rig, "dlq.closed").await.len(), rig.total(|s| s.in_flight_records as u64)),
            (1, 0)
        );
    });
}

#[test]
fn the_topic_is_created_if_the_broker_allows_it() {
    run_with(&[("errors.deadletterqueue.auto.create.topics.enable", "true")], async |rig| {
        rig.set_group(TOPIC, "dlq.new").await;
        rig.produce(1).await;
        let mut member = rig.member("a").await;
        member.fetch(10).await;
        assert_eq!(member.acknowledge(0, 9, REJECT).await, None);
        assert_eq!(letters(&rig, "dlq.new").await.len(), 10);
    });
}
