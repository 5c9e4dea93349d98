//! Runs `verify` on real files that simulated brokers wrote. It must report nothing after any crash, and
//! locate corruption precisely.

use std::cell::RefCell;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use tempfile::TempDir;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{AppendOptions, LogOptions, Origin, TransactionMarker};
use thalweg_engine_core::runtime::{EngineOptions, write_clean_stop};
use thalweg_engine_core::verify::{Finding, Severity, log_dirs};
use thalweg_engine_sim::{CrashPoint, Prng, SimOptions, SimWorld};
use thalweg_protocol::batch::BatchBuilder;

use crate::faults::{append, create, numbered};
use crate::harness::{LIMIT, Server, engine_options, small_options, split};
use crate::oracle::{Oracle, Survival};
use crate::workload::{Clients, Mix};
use crate::{batch, seeds, spill};

/// A copy of a simulated disk in the file system.
pub struct Exported {
    root: TempDir,
}

impl Exported {
    pub fn of(world: &SimWorld) -> Exported {
        let root = tempfile::tempdir().unwrap();
        for (path, bytes) in world.live_image() {
            let path = root.path().join(path.strip_prefix("/").unwrap());
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let used = bytes
                .chunks(4096)
                .rposition(|page| page != &[0; 4096][..page.len()])
                .map_or(0, |last| last + 1);
            fs::write(&path, &bytes[..bytes.len().min(used * 4096)]).unwrap();
            fs::File::options().write(true).open(path).unwrap().set_len(bytes.len() as u64).unwrap();
        }
        Exported { root }
    }

    fn findings(&self, severity: Severity) -> Vec<Finding> {
        let mut found = Vec::new();
        log_dirs(&files_in(self.root.path()), &mut |finding| found.push(finding.clone()));
        found.retain(|finding| finding.severity == severity);
        found
    }

    pub fn assert_healthy(&self) {
        assert_eq!(self.findings(Severity::Damaged), []);
    }

    /// The offset ranges of all damage.
    pub fn damaged(&self) -> Vec<Option<RangeInclusive<i64>>> {
        self.findings(Severity::Damaged).into_iter().map(|finding| finding.offsets).collect()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("data").join(name)
    }

    /// The files of the partition with this suffix, in order.
    fn files(&self, suffix: &str) -> Vec<PathBuf> {
        let mut files = files_in(&self.path("topic1-0"));
        files.retain(|file| file.to_str().unwrap().ends_with(suffix));
        files
    }

    /// The corrupt offset ranges that `verify` reports while `change` is applied to a file.
    fn with(&self, file: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Vec<Option<RangeInclusive<i64>>> {
        let original = fs::read(file).unwrap();
        let mut changed = original.clone();
        change(&mut changed);
        fs::write(file, changed).unwrap();
        let damaged = self.damaged();
        fs::write(file, original).unwrap();
        damaged
    }
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

pub fn stop(server: Server) {
    server.shutdown().unwrap();
    let shards: Vec<_> =
        server.storages.iter().map(|storage| storage.clean_shutdown_state().unwrap()).collect();
    let io = server.runner.io(0).clone();
    server.runner.run(0, LIMIT, async move { write_clean_stop(&io, &shards).await }).unwrap().unwrap();
}

/// Offsets 0 to 119 in one-record batches and several segments. Every third is the marker of a transaction, which aborts every other time.
fn transactions(world: &SimWorld) -> (Server, PartitionId) {
    let server = Server::start(world, &engine_options(1));
    let id = create(&server, 1);
    server.set_options(
        id,
        LogOptions { retention_ms: None, segment_bytes: 4_000, index_interval_bytes: 500, ..small_options() },
    );
    for number in 0..40 {
        let log = server.log(id).unwrap();
        let now = server.runner.io(0).wall_clock_ms();
        let records =
            move |builder: BatchBuilder| builder.record(now, Some(b"key"), Some(&[7; 150])).build().into();
        let work = async move {
            let origin = Origin::Producer(log.verification_guard(5));
            log.append_with(
                origin,
                records(BatchBuilder::new().producer(5, 0, number).transactional()),
                &AppendOptions::DEFAULT,
            )
            .await
            .unwrap();
            log.append_with(Origin::Producer(None), records(BatchBuilder::new()), &AppendOptions::DEFAULT)
                .await
                .unwrap();
            log.end_transaction(
                TransactionMarker {
                    producer_id: 5,
                    epoch: 0,
                    coordinator_epoch: 0,
                    commits: number % 2 == 0,
                },
                false,
            )
            .await
        };
        server.run(id, work).unwrap().unwrap();
        server.runner.run_for(Duration::from_millis(2)).unwrap();
    }
    (server, id)
}

fn stopped() -> Exported {
    let world = SimWorld::new(SimOptions::new(1));
    stop(transactions(&world).0);
    let exported = Exported::of(&world);
    exported.assert_healthy();
    assert_eq!(exported.findings(Severity::Repairable), []);
    exported
}

fn base_of(segment: &Path) -> i64 {
    segment.file_stem().unwrap().to_str().unwrap().parse().unwrap()
}

#[test]
fn no_corruption_is_reported_after_any_crash_or_clean_shutdown() {
    seeds::run("verify::no_corruption_is_reported_after_any_crash_or_clean_shutdown", 12, |seed| {
        // Only a whole sector of zeros shows that a file was torn by a crash, and not corrupted later.
        let sim = SimOptions { tear_within_sectors: false, short_file_io: 0.0, ..SimOptions::varied(seed) };
        let (mut world, mut prng) = (SimWorld::new(sim), Prng::new(seed));
        let (mix, oracle) = (Mix::random(&mut prng), Rc::new(RefCell::new(Oracle::default())));
        let dirs = (0..prng.between(1, 2)).map(|number| format!("/data{number}").into()).collect();
        let direct_bytes_min = prng.pick(&[1, 1_500, u64::MAX]);
        let options = EngineOptions { dirs, direct_bytes_min, ..engine_options(prng.pick(&[1, 2])) };
        for _ in 0..3 {
            let server = Server::start(&world, &options);
            oracle.borrow_mut().check(&server, |_| Survival::Prefix).unwrap();
            let clients = Clients::new(&server, &oracle, mix);
            clients.start(&mut prng);
            if prng.chance(0.6) {
                world.crash_at(CrashPoint::OpIssued(world.ops_issued() + 1 + prng.below(1_000)));
                let _crashed = server.runner.run_for(Duration::from_millis(100));
                drop(server);
            } else {
                server.runner.run_for(Duration::from_millis(20)).unwrap();
                clients.stop();
                server.runner.run_until(LIMIT, || clients.are_done()).unwrap();
                stop(server);
            }
            world = if prng.chance(0.7) { world.power_loss() } else { world.process_kill() };
            Exported::of(&world).assert_healthy();
        }
    });
}

/// The checkpoint still has the records of the removed topic with the same name.
#[test]
fn a_creation_that_a_crash_has_interrupted_is_no_damage() {
    let world = SimWorld::new(SimOptions::new(1));
    let (server, id) = transactions(&world);
    let directory = server.log(id).unwrap().directory();
    stop(server);
    let world = world.process_kill();
    let server = Server::start(&world, &engine_options(1));
    let storage = Rc::clone(server.storage_of(id));
    server.run(id, async move { storage.remove(id).await }).unwrap().unwrap();
    drop(server);
    let world = world.process_kill();
    world.make_dirs(&directory).unwrap();
    world.put_file(directory.join("partition.metadata.tmp"), b"").unwrap();
    Exported::of(&world).assert_healthy();
}

#[test]
fn a_flipped_bit_in_a_segment_is_reported_for_exactly_its_batch() {
    let exported = stopped();
    let segments = exported.files(".log");
    for segment in [&segments[0], &segments[1], segments.last().unwrap()] {
        let batches = split(&fs::read(segment).unwrap());
        for number in [0, 1, batches.len() - 1] {
            let start: usize = batches[..number].iter().map(Vec::len).sum();
            let offset = base_of(segment) + number as i64;
            for at in (0..62).chain([batches[number].len() - 1]) {
                let damaged = exported.with(segment, |bytes| bytes[start + at] ^= 1 << ((at + number) % 8));
                assert_eq!(
                    damaged,
                    [Some(offset..=offset)],
                    "{}, batch {number}, byte {at}",
                    segment.display()
                );
            }
        }
    }
}

#[test]
fn a_flipped_bit_is_found_in_every_other_kind_of_file() {
    let exported = stopped();
    let of_partition =
        [".index", ".timeindex", ".txnindex", ".snapshot", "leader-epoch-checkpoint", "partition.metadata"];
    let of_directory = [
        "thalweg-checkpoint",
        "thalweg-checkpoint.0",
        "recovery-point-offset-checkpoint",
        "log-start-offset-checkpoint",
    ];
    let files = of_partition
        .map(|suffix| exported.files(suffix).remove(0))
        .into_iter()
        .chain(of_directory.map(|name| exported.path(name)));
    for file in files {
        let name = file.file_name().unwrap().to_str().unwrap();
        for at in 0..fs::metadata(&file).unwrap().len().min(100) as usize {
            // A change is undetectable in a last stable offset that no other transaction bounds, or in an
            // entry for another partition.
            if name.ends_with(".txnindex") && at % 34 >= 26
                || name.starts_with("log-start") && (4..12).contains(&at)
            {
                continue;
            }
            assert!(!exported.with(&file, |bytes| bytes[at] ^= 0x10).is_empty(), "{name}, byte {at}");
        }
    }
    let journal = exported.path("thalweg-journal.0.d.0");
    assert_eq!(exported.with(&journal, |bytes| bytes[20] ^= 1), [None]);
}

#[test]
fn the_check_continues_after_damage() {
    let exported = stopped();
    let segment = &exported.files(".log")[1];
    let (base, batches) = (base_of(segment), split(&fs::read(segment).unwrap()));
    let start = |number: usize| batches[..number].iter().map(Vec::len).sum::<usize>();
    let damaged = exported.with(segment, |bytes| {
        bytes[start(2) + 70..start(6) + 20].fill(0);
        bytes[start(9)..start(11)].fill(0xa5);
        bytes[start(14)..].fill(0);
    });
    let last = base + batches.len() as i64 - 1;
    assert_eq!(damaged, [base + 2..=base + 6, base + 9..=base + 10, base + 14..=last].map(Some));
}

#[test]
fn missing_records_are_damage_and_missing_derived_files_are_not() {
    let exported = stopped();
    let segments = exported.files(".log");
    let last = segments.last().unwrap();
    assert_eq!(
        exported.with(last, |bytes| bytes.truncate(batch::measure(bytes).0))[..].last(),
        Some(&Some(base_of(last) + 1..=119))
    );
    let derived =
        ["index", ".snapshot", "leader-epoch-checkpoint"].iter().flat_map(|suffix| exported.files(suffix));
    derived.for_each(|file| fs::remove_file(file).unwrap());
    exported.assert_healthy();
    assert!(exported.findings(Severity::Repairable).len() >= 2 * segments.len());
    let bases: Vec<_> = segments.iter().map(|segment| base_of(segment)).chain([120]).collect();
    for (at, segment) in segments.iter().enumerate() {
        let away = exported.path("away");
        fs::rename(segment, &away).unwrap();
        assert_eq!(exported.damaged(), [Some(bases[at]..=bases[at + 1] - 1)]);
        fs::rename(&away, segment).unwrap();
    }
    fs::remove_dir_all(exported.path("topic1-0")).unwrap();
    assert_eq!(exported.damaged(), [Some(0..=119)]);
}

#[test]
fn a_segment_of_another_log_is_damage() {
    let exported = stopped();
    let segment = exported.files(".log").pop().unwrap();
    let damaged = exported.with(&segment, |bytes| {
        let mut batches = split(bytes);
        let marker = batches.last_mut().unwrap();
        marker[52] ^= 1;
        let crc = crc32c::crc32c(&marker[21..]);
        marker[17..21].copy_from_slice(&crc.to_be_bytes());
        *bytes = batches.concat();
    });
    assert_eq!(damaged, [Some(119..=119)]);
}

#[test]
fn links_are_followed_and_a_link_to_nothing_is_damage() {
    let exported = stopped();
    let elsewhere = tempfile::tempdir().unwrap();
    let (segment, partition) = (exported.files(".log").remove(1), exported.path("topic1-0"));
    for (from, to) in [(&segment, "segment"), (&partition, "partition")] {
        fs::rename(from, elsewhere.path().join(to)).unwrap();
        std::os::unix::fs::symlink(elsewhere.path().join(to), from).unwrap();
    }
    exported.assert_healthy();
    assert_eq!(exported.with(&segment, |bytes| bytes[100] ^= 1).len(), 1);
    drop(elsewhere);
    assert_eq!(exported.findings(Severity::Damaged)[0].path, partition);
}

#[test]
fn a_flipped_bit_in_the_journal_is_damage_and_a_torn_last_commit_is_not() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    for number in 1..=5 {
        append(&server, id, numbered(number, 1_000)).unwrap();
    }
    drop(server);
    let exported = Exported::of(&world.process_kill());
    exported.assert_healthy();
    let journal = exported.path("thalweg-journal.0.d.0");
    let commit = |number: usize| number * 4096;
    assert_eq!(exported.with(&journal, |bytes| bytes[commit(2) + 600] ^= 4), [Some(1..=1)]);
    assert_eq!(exported.with(&journal, |bytes| bytes[commit(5) + 600] ^= 4), [Some(4..=4)]);
    for at in [0, 9, 20, 41, 57, 100, 121] {
        assert_eq!(
            exported.with(&journal, |bytes| bytes[commit(2) + at] ^= 4),
            [None, Some(1..=1)],
            "byte {at}"
        );
    }
    assert_eq!(exported.with(&journal, |bytes| bytes[commit(5) + 512..][..512].fill(0xee)), []);
    fs::remove_file(exported.path("thalweg-checkpoint")).unwrap();
    assert_eq!(exported.damaged(), [None]);
}

#[test]
fn a_flipped_bit_in_a_spill_file_is_damage() {
    let world = SimWorld::new(SimOptions::new(1));
    drop(spill::beside_a_failing_log(&world));
    let exported = Exported::of(&world.process_kill());
    let spill = files_in(&exported.path(""))
        .into_iter()
        .find(|file| file.to_str().unwrap().contains("thalweg-rest."))
        .unwrap();
    exported.assert_healthy();
    assert_eq!(exported.with(&spill, |bytes| bytes[5_000] ^= 1), [Some(10..=10)]);
    assert_eq!(exported.with(&spill, |bytes| bytes[40] ^= 1)[0], Some(10..=19));
}

#[test]
fn a_missing_journal_is_damage_and_so_is_a_flipped_bit_in_a_held_file() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    for number in 1..=5 {
        append(&server, id, numbered(number, 1_000)).unwrap();
    }
    drop(server);
    let mut image = world.process_kill().live_image();
    let exported = Exported::of(&SimWorld::load_image(SimOptions::new(1), &image).unwrap());
    fs::remove_file(exported.path("thalweg-journal.0.d.0")).unwrap();
    assert_eq!(exported.findings(Severity::Damaged)[0].path, exported.path("thalweg-journal.0.d.0"));

    let away: Vec<_> = image.extract_if(.., |path, _| path.starts_with("/data/topic1-0")).collect();
    let world = SimWorld::load_image(SimOptions::new(1), &image).unwrap();
    stop(Server::start(&world, &engine_options(1)));
    world.make_dirs("/data/topic1-0").unwrap();
    away.iter().for_each(|(path, bytes)| world.put_file(path, bytes).unwrap());
    let exported = Exported::of(&world);
    exported.assert_healthy();
    let is_held = |file: &PathBuf| file.to_str().unwrap().contains("thalweg-held.");
    let held = files_in(&exported.path("")).into_iter().find(is_held).unwrap();
    assert_eq!(exported.with(&held, |bytes| bytes[30] ^= 1), [None]);
    assert_eq!(exported.with(&held, |bytes| bytes[4096 + 40] ^= 1), [Some(0..=i64::MAX)]);
    assert_eq!(exported.with(&held, |bytes| bytes[4096 + 2_000] ^= 1), [Some(1..=1)]);
}

#[test]
fn an_emptied_segment_is_named() {
    let world = SimWorld::new(SimOptions::new(1));
    stop(transactions(&world).0);
    let exported = Exported::of(&world);
    let emptied = exported.files(".log").remove(1);
    fs::write(&emptied, []).unwrap();
    let findings = exported.findings(Severity::Damaged);
    assert!(
        findings.iter().any(|finding| finding.path == emptied && finding.offsets.is_some()),
        "{findings:?}"
    );
}
