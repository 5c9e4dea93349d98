//! Consumers of remote records: sessions, transactions, followers, share groups, and a seam that moves.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{FetchRequest, FetchResponse, IncrementalAlterConfigsRequest, TopicName};
use thalweg_coordinator::share_state::ShareKey;
use thalweg_engine_core::log::{AppendOptions, Origin, ReadRequest, TransactionMarker};
use thalweg_metadata::Endpoint;
use thalweg_net::Peer;
use thalweg_protocol::batch::BatchBuilder;
use thalweg_tiered::store::Operation;

use super::rig::{Pairs, Rig, text};
use crate::bounds::SHARD_UNSENT_BYTES_MAX_IF_SMALL;
use crate::broker::share_tests::member::{ACCEPT, GROUP, Got, Member, REJECT, RELEASE, got};
use thalweg_net::Connector;

const FAILED: i16 = ResponseError::UnknownServerError.code();
const SHARE: Pairs = &[("share.coordinator.state.topic.num.partitions", "1")];
const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");

/// A connection to broker 1.
fn connect(rig: &Rig) -> Peer {
    let io = rig.runner.io(0).clone();
    rig.on(0, async move {
        let at = Endpoint { host: "127.0.0.1".to_owned(), port: 9091 };
        let connector = Arc::new(Connector::plain("PLAINTEXT"));
        Peer::connect(&io, &connector, &at, "test", Duration::from_secs(120)).await.unwrap()
    })
}

fn request(offset: i64) -> FetchRequest {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(TopicName(text("t"))).with_partitions(vec![partition]);
    FetchRequest::default().with_max_wait_ms(500).with_min_bytes(1).with_topics(vec![topic])
}

fn only(mut response: FetchResponse) -> PartitionData {
    response.responses.remove(0).partitions.remove(0)
}

/// The error code, and the offset of the first batch.
fn outcome(data: &PartitionData) -> (i16, Option<i64>) {
    let first = data.records.as_ref().and_then(|records| records.first_chunk().copied());
    (data.error_code, first.map(i64::from_be_bytes))
}

fn aborted(data: &PartitionData) -> Vec<(i64, i64)> {
    data.aborted_transactions.iter().flatten().map(|one| (one.producer_id.0, one.first_offset)).collect()
}

/// Writes a record at offset 0 that is aborted at offset 2, and further records at 1, 3 and 4.
fn produce_with_abort(rig: &Rig) {
    let (log, now_ms) = (rig.log(1, "t"), rig.runner.io(0).wall_clock_ms());
    let batch =
        BatchBuilder::new().producer(7, 0, 0).transactional().record(now_ms, None, Some(&[0; 700])).build();
    let origin = Origin::Producer(log.verification_guard(7));
    rig.on(1, async move { log.append_with(origin, batch.into(), &AppendOptions::DEFAULT).await.unwrap() });
    rig.produce(1, "t", 1);
    let (log, marker) = (
        rig.log(1, "t"),
        TransactionMarker { producer_id: 7, epoch: 0, coordinator_epoch: 0, commits: false },
    );
    rig.on(1, async move { log.end_transaction(marker, false).await.unwrap() });
    rig.produce(1, "t", 2);
}

#[test]
fn records_that_leave_the_disk_between_probe_and_read_come_from_the_store() {
    let rig = Rig::standalone(&[("remote.fetch.max.wait.ms", "60000")]);
    rig.create_tiered("t", &[1]);
    rig.store.set_paused(true);
    produce_with_abort(&rig);
    let (mut peer, response) = (connect(&rig), Rc::new(RefCell::new(None::<FetchResponse>)));
    // The Fetch probes a local offset, and then waits for response memory.
    let all_memory = rig.broker(1).connections.response_memory().reserve(SHARD_UNSENT_BYTES_MAX_IF_SMALL);
    let received = Rc::clone(&response);
    let fetch = async move {
        let fetched = peer.client_request(1, 12, &request(0).with_isolation_level(1)).await;
        received.replace(Some(fetched.unwrap()));
    };
    rig.runner.io(0).spawn("consumer", fetch).detach();
    rig.pause(1);
    rig.store.set_paused(false);
    rig.until_starts(1, "t", (0, 4));
    assert_eq!((response.borrow().is_some(), rig.statistics(1, "t").read.requests), (false, 0));
    rig.on(1, async move { drop(all_memory) });
    rig.until(|| response.borrow().is_some());
    let data = only(response.take().unwrap());
    assert_eq!((outcome(&data), aborted(&data)), ((0, Some(0)), vec![(7, 0)]));
}

#[test]
fn a_follower_serves_remote_records_and_their_aborted_transactions() {
    let mut rig = Rig::cluster(&[]);
    rig.create_with_history("first", 2);
    rig.add_broker();
    rig.create_tiered("t", &[1, 2]);
    produce_with_abort(&rig);
    rig.until_starts(2, "t", (0, 4));
    let data = only(rig.call(2, 12, request(0).with_isolation_level(1)));
    assert_eq!((outcome(&data), aborted(&data)), ((0, Some(0)), vec![(7, 0)]));
    assert_eq!([1, 3, 4].map(|offset| rig.fetch(2, "t", offset)), [Ok(1), Ok(3), Ok(4)]);
    assert_eq!(rig.statistics(1, "t").read.requests, 0);
}

#[test]
fn an_incremental_session_outlasts_an_outage_and_crosses_the_seam() {
    let rig = Rig::standalone(&[("rsm.config.fetch.chunk.cache.prefetch.max.size", "0")]);
    rig.create_with_history("t", 4);
    let opened = rig.call(1, 12, request(0).with_session_epoch(0));
    let (id, mut epoch) = (opened.session_id, 0);
    assert_eq!((id != 0, outcome(&only(opened))), (true, (0, Some(0))));
    let mut next = |offset: Option<i64>| {
        epoch += 1;
        let request = offset.map_or_else(|| request(0).with_topics(Vec::new()), request);
        let response = rig.call(1, 12, request.with_session_id(id).with_session_epoch(epoch));
        assert_eq!(response.error_code, 0);
        (!response.responses.is_empty()).then(|| outcome(&only(response)))
    };
    rig.store.set_paused(true);
    assert_eq!(next(Some(1)), None, "nothing has changed");
    rig.store.set_down(true);
    rig.store.set_paused(false);
    assert_eq!([next(None), next(None)], [Some((FAILED, None)); 2]);
    rig.store.set_down(false);
    let rest = [None, Some(2), Some(3)].map(&mut next);
    assert_eq!(rest, [1, 2, 3].map(|offset| Some((0, Some(offset)))));
}

#[test]
fn a_replay_of_a_brokers_own_segments_downloads_each_once_and_no_index() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 9);
    (0..9).for_each(|offset| assert_eq!(rig.fetch(1, "t", offset), Ok(offset)));
    assert_eq!([Operation::Get, Operation::GetRange].map(|kind| rig.store.requests(kind)), [8, 8]);
}

/// The only member of a share group with these settings that reads "t".
struct Sharing<'a>(&'a Rig, Option<Member>);

impl<'a> Sharing<'a> {
    fn start(rig: &'a Rig, settings: &[(&str, &str)]) -> Sharing<'a> {
        let config = |(name, value): &(&str, &str)| {
            AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)))
        };
        let group = AlterConfigsResource::default().with_resource_type(32).with_resource_name(text(GROUP));
        let resources = vec![group.with_configs(settings.iter().map(config).collect())];
        let altered = rig.call(1, 1, IncrementalAlterConfigsRequest::default().with_resources(resources));
        assert_eq!(altered.responses[0].error_code, 0, "{altered:?}");
        let (topic, state) = (rig.id("t").topic, Rc::clone(&rig.broker(1).share_state));
        let key = ShareKey { group: text(GROUP), topic, partition: 0 };
        rig.on(1, async move { state.initialize(&key, 1, -1).await.unwrap() });
        Sharing(rig, Some(Member::new(connect(rig), "m", topic)))
    }

    /// The partition's error code and the acquired records.
    fn fetch(&mut self) -> (i16, Got) {
        let mut member = self.1.take().unwrap();
        let (response, member) = self.0.on(0, async move { (member.fetch_with(|_| {}).await, member) });
        self.1 = Some(member);
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        (partitions.next().map_or(response.error_code, |one| one.error_code), got(&response))
    }

    fn acknowledge(&mut self, offset: i64, kind: i8) {
        let mut member = self.1.take().unwrap();
        let (error, member) =
            self.0.on(0, async move { (member.acknowledge(offset, offset, kind).await, member) });
        self.1 = Some(member);
        assert_eq!(error, None);
    }

    /// The offsets that several fetches acquire.
    fn drain(&mut self) -> Vec<i64> {
        (0..8).flat_map(|_| self.fetch().1).flat_map(|(first, last, _)| first..=last).collect()
    }
}

#[test]
fn a_share_group_skips_nothing_during_an_outage_and_gets_released_remote_records_again() {
    let rig = Rig::standalone(SHARE);
    rig.create_with_history("t", 3);
    let mut member = Sharing::start(&rig, &[EARLIEST]);
    rig.store.set_down(true);
    assert_eq!([member.fetch(), member.fetch()], [(FAILED, Vec::new()), (FAILED, Vec::new())]);
    rig.store.set_down(false);
    for offset in 0..3 {
        assert_eq!(member.fetch(), (0, vec![(offset, offset, 1)]));
    }
    member.acknowledge(0, ACCEPT);
    member.acknowledge(1, RELEASE);
    assert_eq!(member.fetch(), (0, vec![(1, 1, 2)]));
}

#[test]
fn a_share_group_that_starts_by_age_finds_remote_records_and_skips_aborted_ones() {
    let rig = Rig::standalone(SHARE);
    rig.create_tiered("t", &[1]);
    produce_with_abort(&rig);
    rig.until_starts(1, "t", (0, 4));
    let settings =
        [("share.auto.offset.reset", "by_duration:PT1H"), ("share.isolation.level", "read_committed")];
    // As in Kafka, the marker is delivered too.
    assert_eq!(Sharing::start(&rig, &settings).drain(), [1, 2, 3, 4]);
}

#[test]
fn a_dead_letter_has_the_content_of_its_remote_record() {
    let rig = Rig::standalone(SHARE);
    rig.create_with_history("t", 3);
    rig.create("dlq.t", &[1], &[("errors.deadletterqueue.group.enable", "true")]);
    let settings = [
        EARLIEST,
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let mut member = Sharing::start(&rig, &settings);
    assert_eq!(member.fetch(), (0, vec![(0, 0, 1)]));
    member.acknowledge(0, REJECT);
    let log = rig.log(1, "dlq.t");
    rig.until(|| log.high_watermark().get() == 1);
    let request = ReadRequest { offset: 0, max_bytes: 1 << 20, at_least_one: true, once: false };
    let letter = rig.on(1, async move { log.read(request).await.unwrap().bytes.concat() });
    assert!(letter.windows(700).any(|value| value == [b'v'; 700]));
}
