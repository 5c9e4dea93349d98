//! The records that consumer groups store, and their state after a crash, a failed write or compaction.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use thalweg_engine_core::log::LogOptions;
use thalweg_engine_sim::Prng;
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::member::{Consumer, Record, SESSION_OVER, key_type, nobody};
use super::*;

fn world() -> SimWorld {
    SimWorld::new(SimOptions::new(1))
}

#[test]
fn an_acknowledged_change_survives_an_immediate_power_loss() {
    for seed in 0..4 {
        let world = SimWorld::new(SimOptions::new(seed));
        let rig = Rig::with_topic(&world, &[]);
        let mut member = Consumer::joined(&rig, "g", "a");
        let world = world.power_loss();
        drop(rig);
        let rig = Rig::with_topic(&world, &[]);
        let (epoch, written) = (member.epoch, rig.records("g"));
        assert_eq!(member.beat(&rig), Ok(()), "seed {seed}");
        assert_eq!((member.epoch, member.partitions(), rig.records("g")), (epoch, vec![0, 1, 2, 3], written));
        rig.wait(SESSION_OVER);
        assert_eq!(rig.listed("g"), Some((Kind::Consumer, "Empty")), "sessions start again after a load");
    }
}

/// A retried join writes nothing, but its response has the same assignment, which a crash could still give to
/// another member.
#[test]
fn no_response_is_sent_before_the_earlier_records_of_its_group_are_stored() {
    let world = world();
    let rig = Rig::with_topic(&world, &[]);
    Consumer::joined(&rig, "quiet", "a");
    world.inject(Fault::stall(Duration::from_secs(5)).on(OpKind::Write));
    let io = rig.runner.io(0).clone();
    let beat = |member: Consumer| {
        let shard = Rc::clone(&rig.shard);
        let sent = io.spawn("heartbeat", async move {
            let sent = shard.io.now();
            consumer_heartbeat(&shard.groups, text(member.group), member.request(), None).await.unwrap();
            shard.io.now().since(sent) > Duration::from_secs(4)
        });
        rig.wait(Duration::from_millis(10));
        sent
    };
    let members = [("g", 0), ("g", 2), ("quiet", 2)]
        .map(|(group, epoch)| Consumer { epoch, ..Consumer::new(group, "a") });
    let waited = members.map(beat).map(|sent| rig.run(async |_| sent.await));
    assert_eq!(waited, [true, true, false]);
}

#[test]
fn a_failed_write_is_not_acknowledged_and_the_group_reverts_to_its_stored_state() {
    let world = world();
    let rig = Rig::with_topic(&world, &[]);
    let mut first = Consumer::joined(&rig, "g", "a");
    rig.commit_as("g", first.identity(), 0).unwrap();
    let (stored, memory) = (rig.describe("g").unwrap(), rig.shard.budget.members.used());
    // The next batch passes the coordinator's check of its size, and fails in the log.
    let log = testing::log_of(&rig.shard.groups, "g").unwrap();
    let (shard, options) = (Rc::clone(&rig.shard), log.options());
    let refused = rig.run(async move |_| {
        let request = Consumer::new("g", "b").request();
        let mut joining = std::pin::pin!(consumer_heartbeat(&shard.groups, text("g"), request, None));
        assert!(std::future::poll_fn(|cx| joining.as_mut().poll(cx).is_pending().into()).await);
        log.set_options(Arc::new(LogOptions { message_bytes_max: 100, ..(*options).clone() }));
        let refused = joining.await;
        log.set_options(options);
        refused
    });
    assert!(refused.is_err());
    assert_eq!(first.beat(&rig).unwrap_err().error, GroupError::Loading);
    rig.wait(Duration::from_secs(2));
    assert_eq!((rig.describe("g").unwrap(), rig.shard.budget.members.used()), (stored, memory));
    assert_eq!((first.beat(&rig), rig.fetch("g").unwrap().len()), (Ok(()), 1));
    assert_eq!(Consumer::new("g", "b").beat(&rig), Ok(()));
}

/// The last value of each key, under another group id of one letter.
pub(super) fn compacted(records: Vec<Record>, group: &str) -> Vec<Record> {
    let latest: BTreeMap<_, _> = records.into_iter().collect();
    let mut live = Vec::from_iter(latest.into_iter().filter(|(_, value)| value.is_some()));
    live.iter_mut().for_each(|(key, _)| key[4] = group.as_bytes()[0]);
    live
}

#[test]
fn the_records_that_compaction_leaves_load_in_any_order() {
    let world = world();
    let rig = Rig::with_topic(&world, &[]);
    let [mut first, mut second, gone] = ["a", "b", "c"].map(|id| Consumer::joined(&rig, "g", id));
    gone.leave(&rig);
    rig.settle(&mut [&mut first, &mut second]);
    rig.commit_as("g", first.identity(), 0).unwrap();
    let (described, copies) = (rig.describe("g").unwrap(), ["h", "i", "j", "k", "l", "m"]);
    for (seed, copy) in (0..).zip(copies) {
        let mut records = compacted(rig.records("g"), copy);
        Prng::new(seed).shuffle(&mut records);
        rig.append(copy, &records);
    }
    rig.stop();
    let rig = Rig::with_topic(&world, &[]);
    for copy in copies {
        assert_eq!(
            (rig.describe(copy).as_ref(), rig.fetch(copy).unwrap().len()),
            (Ok(&described), 1),
            "{copy}"
        );
    }
}

#[test]
fn a_deleted_group_leaves_only_tombstones() {
    let world = world();
    let rig = Rig::with_topic(&world, &[]);
    let member = Consumer::joined(&rig, "g", "a");
    let delete_group = || rig.run(async |shard| delete(&shard.groups, vec![text("g")]).await.remove(0));
    assert_eq!(delete_group(), Err(GroupError::NonEmpty));
    member.leave(&rig);
    assert_eq!([(); 2].map(|()| delete_group()), [Ok(()), Err(GroupError::NotFound)]);
    let world = world.power_loss();
    drop(rig);
    let rig = Rig::with_topic(&world, &[]);
    assert_eq!((rig.listed("g"), compacted(rig.records("g"), "g")), (None, Vec::new()));
}

#[test]
fn a_change_that_exceeds_max_message_bytes_is_stored_in_several_batches() {
    let world = world();
    let rig = Rig::with_topic(&world, &[]);
    let long_id = |number: usize| &*format!("{number:01000}").leak();
    let mut members = Vec::from_iter((0..30).map(|number| Consumer::joined(&rig, "g", long_id(number))));
    rig.settle(&mut members.iter_mut().collect::<Vec<_>>());
    let described = rig.describe("g").unwrap();
    assert_eq!((described.state, described.members.len()), ("Stable", 30));
    rig.stop();
    assert_eq!(Rig::with_topic(&world, &[]).describe("g"), Ok(described));
}

#[test]
fn a_streams_group_keeps_its_records_and_its_offsets() {
    let world = world();
    let settings = [("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "20000")];
    let rig = Rig::with_topic(&world, &settings);
    let metadata = |group: u8, value: Option<&[u8]>| (vec![0, 17, 0, 1, group], value.map(<[u8]>::to_vec));
    for group in ["s", "d"] {
        rig.commit_as(group, nobody(), 0).unwrap();
        rig.append(group, &[metadata(group.as_bytes()[0], Some(b"\0\0streams"))]);
    }
    rig.append("d", &[metadata(b'd', None)]);
    let written = rig.records("s");
    rig.stop();
    let rig = Rig::with_topic(&world, &settings);
    let refused = Consumer::new("s", "a").beat(&rig);
    assert_eq!(refused, Err(GroupError::NotFound.with("Group s is not a consumer group.")));
    rig.wait(Duration::from_secs(120));
    assert_eq!(["s", "d"].map(|group| rig.fetch(group).unwrap().len()), [1, 0]);
    assert_eq!(rig.records("s"), written);
}

/// A release without consumer groups skips their records, and may then store a classic group of the same name.
#[test]
fn a_classic_group_that_was_stored_later_replaces_a_consumer_group_for_good() {
    let world = world();
    let rig = Rig::with_topic(&world, &[]);
    Consumer::joined(&rig, "g", "a");
    let mut classic = Vec::new();
    record::encode_group(
        &mut classic,
        &record::GroupMetadata { protocol_type: text("consumer"), generation: 3, ..Default::default() },
    );
    rig.append("g", &[(vec![0, 2, 0, 1, b'g'], Some(classic))]);
    rig.stop();
    let rig = Rig::with_topic(&world, &[]);
    assert_eq!(rig.listed("g"), Some((Kind::Classic, "Empty")));
    assert_eq!(Vec::from_iter(compacted(rig.records("g"), "g").iter().map(key_type)), [2]);
}

/// Counts the lines that the coordinators log at level ERROR.
struct ErrorLines(Arc<AtomicUsize>);

impl<S: tracing::Subscriber> Layer<S> for ErrorLines {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let line = event.metadata();
        if *line.level() == tracing::Level::ERROR && line.target().starts_with("thalweg_coordinator") {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// One consumer that retried without a backoff made the broker log 500 errors a second.
#[test]
fn a_client_that_retries_on_a_full_disk_is_slowed_down_and_causes_one_error_line() {
    let lines = Arc::new(AtomicUsize::new(0));
    let _logger = tracing::subscriber::set_default(Registry::default().with(ErrorLines(Arc::clone(&lines))));
    let world = world();
    let rig = Rig::with_topic(&world, &[]);
    rig.commit_as("g", nobody(), 0).unwrap();
    rig.wait(Duration::from_secs(10));
    world.set_disk_bytes(1 << 20);
    rig.wait(Duration::from_secs(2));
    let began = rig.runner.io(0).now();
    for _ in 0..20 {
        assert_eq!(rig.commit_as("g", nobody(), 0), Err(GroupError::NotCoordinator));
    }
    assert!(rig.runner.io(0).now().since(began) >= Duration::from_secs(2));
    assert_eq!(lines.load(Ordering::Relaxed), 1);
}
