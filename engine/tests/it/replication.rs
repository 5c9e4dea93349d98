//! A follower's log: it appends batches unchanged, is truncated when the leader changes, and crashes at any
//! moment. Truncated records never reappear, and records acknowledged after the truncation survive.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::log::{Durability, Isolation, Log, LogOptions, ReadRequest};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{CrashPoint, Prng, RunError, SimOptions, SimWorld};
use thalweg_protocol::batch::{BatchView, stamp};

use crate::batch::{self, Sequenced};
use crate::faults::{append, create, numbered, partition};
use crate::harness::{Server, engine_options, small_options, split};
use crate::seeds;

/// The leader's log, and what the follower has acknowledged of it.
struct Model {
    batches: Vec<Bytes>,
    epoch: i32,
    next_id: u64,
    next_sequence: i32,
    /// The follower has acknowledged every offset below this one.
    acked_end: i64,
    /// The leader's batches and `acked_end` before a truncation that the follower has not acknowledged yet.
    before: Option<(Vec<Bytes>, i64)>,
    high_watermark: i64,
    /// The probability that an appended entry is a message in an old record format.
    old_share: f64,
}

fn end_of(batches: &[Bytes]) -> i64 {
    batches.last().map_or(0, |last| batch::measure(last).1 + 1)
}

impl Model {
    fn new() -> Model {
        Model {
            batches: Vec::new(),
            epoch: 3,
            next_id: 0,
            next_sequence: 0,
            acked_end: 0,
            before: None,
            high_watermark: 0,
            old_share: 0.0,
        }
    }

    /// Appends some batches to the leader, sometimes after a gap, and returns them as one fetch response.
    fn grow(&mut self, prng: &mut Prng) -> Bytes {
        let mut response = Vec::new();
        for _ in 0..prng.between(1, 6) {
            let gap = if prng.chance(0.1) { i64::try_from(prng.between(1, 9)).unwrap() } else { 0 };
            if prng.chance(self.old_share) {
                let offset = end_of(&self.batches) + gap;
                let message = batch::old(self.next_id, prng.pick(&[0, 1]), offset, batch::value_bytes(prng));
                response.extend_from_slice(&message);
                self.batches.push(message);
                self.next_id += 1;
                continue;
            }
            let records = i32::try_from(prng.between(1, 4)).unwrap();
            let sequenced = Sequenced { producer_id: 7, base_sequence: self.next_sequence };
            let bytes = batch::value_bytes(prng).min(40_000);
            let batch =
                batch::build(self.next_id, records as usize, bytes, 1_700_000_000_000, Some(sequenced));
            let mut batch = batch.to_vec();
            stamp(&mut batch, end_of(&self.batches) + gap, self.epoch);
            response.extend_from_slice(&batch);
            self.batches.push(batch.into());
            self.next_id += 1;
            self.next_sequence += records;
        }
        response.into()
    }

    /// Elects a new leader, which may lack some records above the high watermark. Returns its log end offset.
    fn change_leader(&mut self, prng: &mut Prng) -> i64 {
        self.before = Some((self.batches.clone(), self.acked_end));
        let floor = self.batches.partition_point(|b| end_of(std::slice::from_ref(b)) <= self.high_watermark);
        let kept = prng.between(floor as u64, self.batches.len() as u64);
        self.batches.truncate(usize::try_from(kept).unwrap());
        self.epoch += 1;
        let end = end_of(&self.batches);
        self.acked_end = self.acked_end.min(end);
        end
    }
}

pub async fn all_of(log: &Rc<Log>) -> Vec<Vec<u8>> {
    let (mut batches, mut offset) = (Vec::new(), log.log_start().get());
    while offset < log.committed().get() {
        let request = ReadRequest { offset, max_bytes: 256 << 10, at_least_one: true, once: false };
        let slice = log.read_isolated(request, Isolation::Replica).await.unwrap();
        assert!(slice.next_offset > offset, "a read at {offset} does not move on");
        batches.extend(split(&slice.bytes.concat()));
        offset = slice.next_offset;
    }
    batches
}

/// Whether `stored` is a prefix of `batches` that includes everything below `acked_end`.
fn holds(stored: &[Vec<u8>], batches: &[Bytes], acked_end: i64) -> bool {
    let is_beginning = stored.len() <= batches.len() && stored.iter().zip(batches).all(|(a, b)| a == b);
    is_beginning && end_of(&batches[..stored.len()]) >= acked_end
}

/// Without leader epochs, a follower trusts its log below the high watermark, and compares the rest with the
/// leader's batches.
async fn compare(log: &Rc<Log>, theirs: &[Bytes]) {
    let mut doubted_from = Some(log.high_watermark().get());
    for response in theirs.chunks(3) {
        let Some(from) = doubted_from else { return };
        doubted_from =
            log.truncate_at_divergence(Offset::new(from), &response.concat()).await.unwrap().map(Offset::get);
    }
    // The leader has no records from this offset on.
    if let Some(end) = doubted_from {
        log.truncate_to(Offset::new(end)).await.unwrap();
    }
}

/// Acts as a restarted follower: finds where its log diverges from the leader's, and continues from there.
async fn rejoin(log: &Rc<Log>, model: &Rc<RefCell<Model>>, durability: Durability, power_lost: bool) {
    let stored = all_of(log).await;
    let agrees = {
        let model = model.borrow();
        let may_lack = durability == Durability::Os && power_lost;
        let least = |acked: i64| if may_lack { 0 } else { acked };
        let is_now = holds(&stored, &model.batches, least(model.acked_end));
        let was = |(batches, acked): &(Vec<Bytes>, i64)| holds(&stored, batches, least(*acked));
        assert!(
            is_now || model.before.as_ref().is_some_and(was),
            "{} batches up to {} are neither what the leader has up to {} nor what it had",
            stored.len(),
            log.end().get(),
            model.acked_end
        );
        // Offsets below the log start are invisible. If the leader's log begins with a gap, the log start
        // lies after that gap.
        let (seen, leader_high_watermark) =
            (log.high_watermark().get(), model.high_watermark.max(log.log_start().get()));
        assert!(
            seen <= leader_high_watermark,
            "consumers see what is below {seen}, and were told of {leader_high_watermark}"
        );
        let same = stored.iter().zip(&model.batches).take_while(|(ours, theirs)| ours == theirs).count();
        end_of(&model.batches[..same])
    };
    let theirs =
        Some(model.borrow()).filter(|model| model.old_share == 1.0).map(|model| model.batches.clone());
    if let Some(theirs) = theirs {
        compare(log, &theirs).await;
        assert_eq!(log.end().get(), agrees, "the copy goes on where it is another log than its leader's");
    }
    log.truncate_to(Offset::new(agrees)).await.unwrap();
    let rest = {
        let mut model = model.borrow_mut();
        model.before = None;
        model.acked_end = agrees;
        let from = model.batches.partition_point(|batch| end_of(std::slice::from_ref(batch)) <= agrees);
        model.batches[from..].concat()
    };
    let end = log.append_as_follower(rest.into()).await.unwrap().get();
    model.borrow_mut().acked_end = end;
}

async fn follow(log: Rc<Log>, model: Rc<RefCell<Model>>, mut prng: Prng, steps: u64) {
    for _ in 0..steps {
        if prng.chance(0.2) {
            let end = model.borrow_mut().change_leader(&mut prng);
            assert_eq!(log.truncate_to(Offset::new(end)).await.unwrap().get(), end);
            model.borrow_mut().before = None;
        }
        let response = model.borrow_mut().grow(&mut prng);
        let end = log.append_as_follower(response).await.unwrap().get();
        model.borrow_mut().acked_end = end;
        if prng.chance(0.5) {
            let leader_high_watermark = i64::try_from(prng.between(0, u64::try_from(end).unwrap())).unwrap();
            let mut model = model.borrow_mut();
            model.high_watermark = model.high_watermark.max(leader_high_watermark);
            log.advance_high_watermark(Offset::new(leader_high_watermark));
        }
    }
}

fn crash_and_rejoin(seed: u64, durability: Durability, old_share: f64) {
    let mut prng = Prng::new(seed ^ 0x000F_0110);
    let mut world = SimWorld::new(SimOptions::varied(seed));
    let options =
        EngineOptions { direct_bytes_min: prng.pick(&[1, u64::MAX]), in_cluster: true, ..engine_options(1) };
    let model = Rc::new(RefCell::new(Model { old_share, ..Model::new() }));
    let id = partition(1);
    let mut power_lost = false;
    for life in 0..4 {
        let server = Server::start(&world, &options);
        if life == 0 {
            create(&server, 1);
        }
        assert_eq!(server.report.offline_partitions, [], "life {life}");
        let log = server.log(id).unwrap();
        server.set_options(id, LogOptions { durability, ..small_options() });
        let (follower, known) = (Rc::clone(&log), Rc::clone(&model));
        server.run(id, async move { rejoin(&follower, &known, durability, power_lost).await }).unwrap();
        let ahead = prng.pick(&[20, 200, 1_000]);
        world.crash_at(CrashPoint::OpIssued(world.ops_issued() + 1 + prng.below(ahead)));
        let work = follow(log, Rc::clone(&model), Prng::new(prng.bits()), 40);
        server.runner.io(0).spawn("follower", work).detach();
        match server.runner.run_for(Duration::from_secs(20)) {
            Ok(()) | Err(RunError::Crashed { .. }) => (),
            Err(error) => panic!("life {life}: {error}"),
        }
        drop(server);
        power_lost = prng.chance(0.5);
        world = if power_lost { world.power_loss() } else { world.process_kill() };
    }
    world.crash_at(CrashPoint::OpIssued(0));
    let server = Server::start(&world, &options);
    let log = server.log(id).unwrap();
    let (follower, known) = (Rc::clone(&log), Rc::clone(&model));
    server.run(id, async move { rejoin(&follower, &known, durability, power_lost).await }).unwrap();
    let whole = server.run(id, async move { all_of(&log).await }).unwrap();
    assert!(whole.iter().eq(&model.borrow().batches), "the copy is not its leader's log");
}

#[test]
fn truncated_records_never_reappear() {
    seeds::run("replication::truncated_records_never_reappear", 150, |seed| {
        let durability = if seed % 3 == 0 { Durability::Os } else { Durability::Disk };
        crash_and_rejoin(seed, durability, 0.0);
    });
}

/// The follower fetches the records before those that were set aside, and loses power again.
#[test]
fn records_that_a_power_loss_has_set_aside_do_not_return_to_a_replica() {
    crash_and_rejoin(3, Durability::Os, 0.0);
}

/// The first power loss comes before any checkpoint shows that the log is a replica.
#[test]
fn records_that_a_power_loss_has_set_aside_do_not_return_to_a_new_replica() {
    crash_and_rejoin(2_538_000_042, Durability::Os, 1.0);
}

/// The time index of such a segment is empty, like that of one that compaction has emptied.
#[test]
fn a_new_log_ends_at_a_lost_segment_whose_records_had_no_timestamps() {
    for seed in [2_701_062_588, 2_701_063_302, 2_701_065_708] {
        crash_and_rejoin(seed, Durability::Os, 1.0);
    }
}

/// The power loss takes the whole journal, and leaves the segment as the previous recovery had trimmed it.
#[test]
fn a_replica_ends_at_a_gap_that_a_power_loss_has_left_after_a_trimmed_segment() {
    crash_and_rejoin(2_701_078_065, Durability::Os, 0.3);
}

/// The process is killed after it truncated a file, but before that is durable. A later power loss must not
/// bring the truncated records back in place of their successors.
#[test]
fn a_power_loss_after_an_interrupted_truncation_restores_no_truncated_records() {
    for (seed, ops) in (0..6).flat_map(|seed| (0..24).map(move |ops| (seed, ops))) {
        let mut world = SimWorld::new(SimOptions::varied(seed));
        let (id, mut prng) = (partition(1), Prng::new(seed));
        let options = EngineOptions { in_cluster: true, ..engine_options(1) };
        let model = Rc::new(RefCell::new(Model::new()));
        for life in 0..3 {
            world.crash_at(CrashPoint::OpIssued(0));
            let server = Server::start(&world, &options);
            if life == 0 {
                create(&server, 1);
            }
            let log = server.log(id).unwrap();
            server.set_options(id, LogOptions { durability: Durability::Os, ..small_options() });
            let (follower, known) = (Rc::clone(&log), Rc::clone(&model));
            server.run(id, async move { rejoin(&follower, &known, Durability::Os, true).await }).unwrap();
            let response = model.borrow_mut().grow(&mut prng);
            let follower = Rc::clone(&log);
            server
                .run(id, async move { follower.append_as_follower(response).await.map(Offset::get) })
                .unwrap()
                .unwrap();
            if life == 0 {
                let end = model.borrow_mut().change_leader(&mut prng);
                world.crash_at(CrashPoint::OpIssued(world.ops_issued() + ops));
                let _ =
                    server.run(id, async move { log.truncate_to(Offset::new(end)).await.map(Offset::get) });
            }
            drop(server);
            world = if life == 0 { world.process_kill() } else { world.power_loss() };
        }
    }
}

/// Such messages come from Kafka before 0.11, or from a later one with an old message format version.
#[test]
fn messages_of_old_formats_are_replicated_unchanged() {
    seeds::run("replication::messages_of_old_formats_are_replicated_unchanged", 60, |seed| {
        let durability = if seed % 3 == 0 { Durability::Os } else { Durability::Disk };
        let old_share = if seed % 2 == 0 { 1.0 } else { 0.3 };
        crash_and_rejoin(seed, durability, old_share);
    });
}

/// A leader's log may have offset gaps, and a follower may be truncated to an offset inside one.
#[test]
fn a_log_that_is_truncated_in_a_gap_ends_with_its_last_batch() {
    let world = SimWorld::new(SimOptions::new(7));
    let server = Server::start(&world, &EngineOptions { in_cluster: true, ..engine_options(1) });
    let id = create(&server, 1);
    let log = server.log(id).unwrap();
    let batch_at = |id, offset| {
        let mut batch = numbered(id, 30_000).to_vec();
        stamp(&mut batch, offset, 3);
        batch
    };
    // Two batches fit in a segment. There are gaps within a segment and between segments.
    let offsets = [0, 5, 6, 20, 21, 30];
    let batches = offsets.iter().zip(1..).map(|(offset, id)| batch_at(id, *offset)).collect::<Vec<_>>();
    for (cut, end, left) in [(30, 22, 5), (22, 22, 5), (21, 21, 4), (20, 7, 3), (6, 6, 2), (3, 1, 1)] {
        let (follower, all) = (Rc::clone(&log), batches.concat());
        let ends = server.run(id, async move {
            follower.append_as_follower(all.into()).await.unwrap();
            (
                follower.truncate_to(Offset::new(cut)).await.unwrap().get(),
                follower.end().get(),
                all_of(&follower).await.len(),
            )
        });
        assert_eq!(ends.unwrap(), (end, end, left), "cut at {cut}");
    }
}

/// The follower's new log start offset also survives a crash.
#[test]
fn a_follower_restarts_its_log_at_the_leaders_log_start_offset() {
    let world = SimWorld::new(SimOptions::new(5));
    let options = EngineOptions { in_cluster: true, ..engine_options(1) };
    let server = Server::start(&world, &options);
    let id = create(&server, 1);
    let log = server.log(id).unwrap();
    let mut model = Model::new();
    let mut prng = Prng::new(5);
    let (first, second) = (model.grow(&mut prng), model.grow(&mut prng));
    let leaders_start = BatchView::parse(&second).unwrap().base_offset();
    let follower = Rc::clone(&log);
    let end = server.run(id, async move {
        follower.append_as_follower(first).await.unwrap();
        follower.truncate_fully_and_start_at(Offset::new(leaders_start + 1_000)).await.unwrap();
        assert_eq!(
            (follower.log_start().get(), follower.end().get()),
            (leaders_start + 1_000, leaders_start + 1_000)
        );
        follower.truncate_fully_and_start_at(Offset::new(leaders_start)).await.unwrap();
        follower.append_as_follower(second).await.unwrap().get()
    });
    let end = end.unwrap();
    let world = world.power_loss();
    drop(server);
    let server = Server::start(&world, &options);
    let log = server.log(id).unwrap();
    assert_eq!(
        (log.log_start().get(), log.end().get(), log.high_watermark().get()),
        (leaders_start, end, leaders_start)
    );
}

/// A batch that was in flight when another broker became the leader would get the wrong leader epoch.
#[test]
fn only_the_leader_accepts_producer_appends() {
    let world = SimWorld::new(SimOptions::new(6));
    let server = Server::start(&world, &EngineOptions { in_cluster: true, ..engine_options(1) });
    let id = create(&server, 1);
    let log = server.log(id).unwrap();
    assert!(
        matches!(append(&server, id, numbered(1, 10)), Err(AppendError::Following)),
        "nobody has said who leads"
    );
    log.begin_epoch(4, true);
    assert_eq!(append(&server, id, numbered(2, 10)).unwrap().base_offset, 0);
    log.begin_epoch(5, false);
    assert!(matches!(append(&server, id, numbered(3, 10)), Err(AppendError::Following)));
    assert_eq!((log.end().get(), log.last_epoch()), (1, 4));
}

/// Without it, no leader could tell the replica that its deleted offsets have other records after an unclean election.
#[test]
fn a_replica_whose_records_are_all_deleted_keeps_their_epoch_through_a_restart() {
    let replica = crate::replica::Replica::with(&[crate::replica::Batch::Plain; 3]);
    replica.commit();
    // As on a leader that is the only ISR member.
    replica.log.set_external_high_watermark(false);
    replica.delete_records(3);
    replica.wait(30);
    let replica = replica.restart();
    replica.log.begin_epoch(5, false);
    assert_eq!((replica.log.log_start().get(), replica.log.last_epoch()), (3, 1));
}
