//! Partitions that move to another log directory while they are written and read.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Driver;
use thalweg_engine_core::log::{Durability, Log, ReadRequest};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::storage::Storage;
use thalweg_engine_sim::{CrashPoint, Fault, OpKind, Prng, RunError, SimOptions, SimWorld};
use thalweg_protocol::batch::BatchView;

use crate::failing_disks::two_dirs;
use crate::faults::{append, create, ids, numbered};
use crate::harness::{LIMIT, Server, StartFailure, split};
use crate::oracle::{Oracle, Survival};
use crate::seeds;
use crate::workload::{Clients, Mix};

const SEED: u64 = 21;
const MIX: Mix =
    Mix { slots: 2, durability: Durability::Disk, has_admin_operations: false, pause_us: 30_000 };

/// Requests a move to the log directory that the partition is not in.
pub async fn move_to_other_dir(storage: &Rc<Storage>, log: &Rc<Log>) {
    let here = log.volume();
    let Some(other) = storage.volumes().iter().find(|volume| !Rc::ptr_eq(volume, &here)) else {
        panic!("one directory")
    };
    storage.relocate(log.id(), other.dir()).await.unwrap();
}

/// Moves every partition of a shard back and forth, and counts the completed moves.
async fn keep_moving(io: Io, storage: Rc<Storage>, moves: Rc<Cell<u64>>) {
    loop {
        for log in storage.logs() {
            let before = log.volume();
            move_to_other_dir(&storage, &log).await;
            while log.relocation().is_some() {
                io.sleep(Duration::from_millis(1)).await;
            }
            moves.set(moves.get() + u64::from(!Rc::ptr_eq(&before, &log.volume())));
        }
        io.sleep(Duration::from_millis(1)).await;
    }
}

/// Runs the workload with moving partitions on a new machine, which crashes at `point`.
fn run(world: &SimWorld, point: Option<CrashPoint>) -> (Rc<RefCell<Oracle>>, u64, bool) {
    let (oracle, moves) = (Rc::new(RefCell::new(Oracle::default())), Rc::new(Cell::new(0)));
    point.into_iter().for_each(|point| world.crash_at(point));
    let server = match Server::try_start(world, &two_dirs(1)) {
        Ok(server) => server,
        Err(StartFailure::Run(RunError::Crashed { .. })) => return (oracle, 0, true),
        Err(error) => {
            assert!(world.is_dead(), "no start: {error:?}");
            return (oracle, 0, true);
        }
    };
    Clients::new(&server, &oracle, MIX).start(&mut Prng::new(SEED));
    let io = server.runner.io(0).clone();
    let moving = keep_moving(io.clone(), Rc::clone(&server.storages[0]), Rc::clone(&moves));
    io.spawn("mover", moving).detach();
    let ended = server.runner.run_for(Duration::from_millis(500));
    let ended = ended.and_then(|()| server.runner.run_until(Duration::from_secs(2), || moves.get() >= 2));
    assert!(matches!(ended, Ok(()) | Err(RunError::Crashed { .. })));
    (oracle, moves.get(), ended.is_err())
}

#[test]
fn power_loss_at_every_sync_boundary_of_a_move_loses_nothing() {
    let world = SimWorld::new(SimOptions::new(SEED));
    let (oracle, moves, _) = run(&world, None);
    assert!(oracle.borrow().appends > 30 && moves >= 2, "{} appends, {moves} moves", oracle.borrow().appends);
    let name = "relocation::power_loss_at_every_sync_boundary_of_a_move_loses_nothing";
    seeds::run_numbered(name, 2 * world.syncs_done(), |boundary| {
        let n = boundary / 2 + 1;
        let point = if boundary % 2 == 0 { CrashPoint::SyncIssued(n) } else { CrashPoint::SyncDone(n) };
        let world = SimWorld::new(SimOptions::new(SEED));
        let (oracle, _, cut) = run(&world, Some(point));
        assert!(cut, "{point:?} was not reached");
        let server = Server::start(&world.power_loss(), &two_dirs(1));
        oracle.borrow_mut().check(&server, |_| Survival::All).unwrap();
    });
}

/// Reads a log from its start to its end, again and again; every offset must be there each time.
async fn read_without_gaps(io: Io, log: Rc<Log>, rounds: Rc<Cell<u64>>) {
    loop {
        let (mut offset, end) = (0, log.high_watermark().get());
        while offset < end {
            let read =
                log.read(ReadRequest { offset, max_bytes: 30_000, at_least_one: true, once: false }).await;
            for batch in split(&read.unwrap().bytes.concat()) {
                let view = BatchView::parse(&batch).unwrap();
                assert_eq!(view.base_offset(), offset, "what comes after {offset}");
                offset = view.last_offset() + 1;
            }
        }
        rounds.set(rounds.get() + 1);
        io.sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn readers_get_every_offset_while_the_log_moves() {
    seeds::run("relocation::readers_get_every_offset_while_the_log_moves", 60, |seed| {
        let world = SimWorld::new(SimOptions::varied(seed));
        let server = Server::start(&world, &two_dirs(1));
        let id = create(&server, 1);
        let (log, io) = (server.log(id).unwrap(), server.runner.io(0).clone());
        let (moves, rounds) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
        io.spawn("reader", read_without_gaps(io.clone(), log, Rc::clone(&rounds))).detach();
        let moving = keep_moving(io.clone(), Rc::clone(&server.storages[0]), Rc::clone(&moves));
        io.spawn("mover", moving).detach();
        let mut sent = Vec::new();
        while sent.len() < 100 || moves.get() < 3 || rounds.get() < 3 {
            let n = sent.len() as u64 + 1;
            append(&server, id, numbered(n, 5_000)).unwrap();
            // After 100 batches, append more slowly than any disk copies, so that the moves can finish.
            server.runner.run_for(Duration::from_millis(if n < 100 { 10 } else { 100 })).unwrap();
            sent.push(n);
            assert!(n < 2_000, "{} moves, {} rounds", moves.get(), rounds.get());
        }
        assert_eq!(ids(&server, id), sent);
    });
}

fn filled(world: &SimWorld, batches: u64) -> (Server, PartitionId) {
    let server = Server::start(world, &two_dirs(1));
    let id = create(&server, 1);
    for n in 1..=batches {
        append(&server, id, numbered(n, 20_000)).unwrap();
    }
    (server, id)
}

fn ask(server: &Server, id: PartitionId) {
    let (storage, log) = (Rc::clone(server.storage_of(id)), server.log(id).unwrap());
    server.run(id, async move { move_to_other_dir(&storage, &log).await }).unwrap();
}

fn copies(server: &Server) -> usize {
    let names = |dir| server.runner.io(0).driver().list_dir(std::path::Path::new(dir)).unwrap();
    let all = names("/one").into_iter().chain(names("/two"));
    all.filter(|entry| entry.name.ends_with("-future")).count()
}

/// Either disk fails at any operation of a move. All acknowledged records must be present once it works again.
#[test]
fn a_directory_that_fails_anywhere_in_a_move_loses_nothing() {
    for failing in ["/one", "/two"] {
        let (mut nth, mut arrived) = (0, false);
        while !arrived {
            nth += 1;
            let world = SimWorld::new(SimOptions::new(31));
            let (server, id) = filled(&world, 4);
            let log = server.log(id).unwrap();
            let before = log.volume().dir().to_path_buf();
            let fault = world.inject(Fault::error(Errno::EIO).path(failing).from(nth));
            let (storage, moved) = (Rc::clone(server.storage_of(id)), Rc::clone(&log));
            let other =
                storage.volumes().iter().map(|v| v.dir().to_path_buf()).find(|dir| *dir != before).unwrap();
            drop(server.run(id, async move { storage.relocate(moved.id(), &other).await }).unwrap());
            // A move that is stuck between the directories never ends, so a timeout is acceptable.
            let ended = server.runner.run_until(Duration::from_secs(1), || log.relocation().is_none());
            assert!(matches!(ended, Ok(()) | Err(RunError::TimeLimit { .. })));
            let acked = append(&server, id, numbered(5, 100)).is_ok();
            arrived = acked && log.volume().dir() != before;
            world.remove_fault(fault);
            drop((log, server));
            let server = Server::start(&world.power_loss(), &two_dirs(1));
            let found = ids(&server, id);
            assert_eq!(found[..4], (1..=4).collect::<Vec<u64>>(), "{failing}, operation {nth}");
            assert!(!acked || found[4..] == [5], "{failing}, operation {nth}: {found:?}");
        }
        assert!(nth > 10, "{failing}: only {nth} operations");
    }
}

#[test]
fn a_move_is_cancelled_by_requesting_the_current_directory() {
    let world = SimWorld::new(SimOptions::new(32));
    let (server, id) = filled(&world, 40);
    let log = server.log(id).unwrap();
    let before = log.volume().dir().to_path_buf();
    ask(&server, id);
    assert!(log.relocation().is_some_and(|relocation| relocation.dir() != before));
    assert_eq!(copies(&server), 1);
    let (storage, here) = (Rc::clone(server.storage_of(id)), before.clone());
    server.run(id, async move { storage.relocate(id, &here).await }).unwrap().unwrap();
    assert!(log.relocation().is_none());
    server.runner.run_for(Duration::from_secs(5)).unwrap();
    assert_eq!((log.volume().dir(), copies(&server)), (&*before, 0));
}

#[test]
fn a_cancelled_move_does_not_resume_after_a_restart() {
    for is_clean in [true, false] {
        let world = SimWorld::new(SimOptions::new(37));
        let (server, id) = filled(&world, 40);
        let before = server.log(id).unwrap().volume().dir().to_path_buf();
        ask(&server, id);
        let (storage, here) = (Rc::clone(server.storage_of(id)), before.clone());
        server.run(id, async move { storage.relocate(id, &here).await }).unwrap().unwrap();
        if is_clean {
            server.shutdown().unwrap();
        }
        drop(server);
        let server = Server::start(&world.power_loss(), &two_dirs(1));
        server.runner.run_for(Duration::from_secs(3)).unwrap();
        assert_eq!((server.log(id).unwrap().volume().dir(), copies(&server)), (&*before, 0));
    }
}

/// A clean shutdown leaves an empty future log, and a crash leaves a partial one.
#[test]
fn a_move_resumes_after_a_restart() {
    for is_clean in [true, false] {
        let world = SimWorld::new(SimOptions::new(33));
        let (server, id) = filled(&world, 40);
        let before = server.log(id).unwrap().volume().dir().to_path_buf();
        ask(&server, id);
        if is_clean {
            server.shutdown().unwrap();
        }
        assert_eq!(copies(&server), 1);
        drop(server);
        let server = Server::start(&world.power_loss(), &two_dirs(1));
        let log = server.log(id).unwrap();
        server.runner.run_until(LIMIT, || log.volume().dir() != before).unwrap();
        assert_eq!(ids(&server, id), (1..=40).collect::<Vec<u64>>());
        server.runner.run_for(Duration::from_secs(1)).unwrap();
        assert_eq!(copies(&server), 0);
    }
}

fn other_dir(server: &Server, id: PartitionId) -> String {
    let here = server.log(id).unwrap().volume().dir().to_path_buf();
    if here.ends_with("one") { "/two".to_owned() } else { "/one".to_owned() }
}

/// The rename of the future log fails permanently. Appends continue in the old directory, and nothing is lost.
#[test]
fn a_log_stays_in_its_directory_if_the_future_log_cannot_be_renamed() {
    let world = SimWorld::new(SimOptions::new(34));
    let (server, id) = filled(&world, 4);
    let (log, other) = (server.log(id).unwrap(), other_dir(&server, id));
    let before = log.volume().dir().to_path_buf();
    ask(&server, id);
    // Inject the fault late, so that it hits the final rename and not the earlier ones inside the future log.
    let arrives = |server: &Server| {
        let entries = server.runner.io(0).driver().list_dir(&before).unwrap();
        entries.iter().any(|entry| entry.name.ends_with("-delete"))
    };
    server.runner.run_until(LIMIT, || arrives(&server)).unwrap();
    world.inject(Fault::error(Errno::EIO).on(OpKind::Rename).path(&format!("{other}/topic1-0")));
    server.runner.run_until(LIMIT, || log.relocation().is_none()).unwrap();
    assert_eq!(log.volume().dir(), before);
    append(&server, id, numbered(5, 100)).unwrap();
    assert_eq!(ids(&server, id), [1, 2, 3, 4, 5]);
    drop((log, server));
    let server = Server::start(&world.power_loss(), &two_dirs(1));
    assert_eq!(ids(&server, id), [1, 2, 3, 4, 5]);
}

#[test]
fn a_log_does_not_move_to_where_a_deleted_topic_left_its_directory() {
    let world = SimWorld::new(SimOptions::new(35));
    let (server, id) = filled(&world, 4);
    let (log, other) = (server.log(id).unwrap(), other_dir(&server, id));
    let before = log.volume().dir().to_path_buf();
    let remains = format!("{other}/topic1-0");
    world.make_dirs(&remains).unwrap();
    let metadata = thalweg_engine_core::format::partition_metadata::encode(uuid::Uuid::from_u128(77));
    world.put_file(format!("{remains}/partition.metadata"), &metadata).unwrap();
    ask(&server, id);
    server.runner.run_until(LIMIT, || log.relocation().is_none()).unwrap();
    assert_eq!((log.volume().dir(), copies(&server)), (&*before, 0));
    append(&server, id, numbered(5, 100)).unwrap();
    drop((log, server));
    let server = Server::start(&world.power_loss(), &two_dirs(1));
    assert_eq!(ids(&server, id), [1, 2, 3, 4, 5]);
}

/// The power fails when only the future log is left. Then the file that describes its contents is corrupted,
/// or a directory listing fails once.
#[test]
fn the_only_copy_is_never_removed() {
    let names = |world: &SimWorld, dir: &str| -> Vec<String> {
        world.driver().list_dir(std::path::Path::new(dir)).unwrap().into_iter().map(|e| e.name).collect()
    };
    let cut = |number| {
        let world = SimWorld::new(SimOptions::new(36));
        let (server, id) = filled(&world, 4);
        ask(&server, id);
        world.crash_at(CrashPoint::SyncDone(world.syncs_done() + number));
        drop(server.runner.run_for(Duration::from_secs(1)));
        (world.power_loss(), id)
    };
    let is_only_copy = |world: &SimWorld| {
        let all = [names(world, "/one"), names(world, "/two")].concat();
        !all.contains(&"topic1-0".to_owned()) && all.iter().any(|name| name.ends_with("-future"))
    };
    let number = (1..200).find(|number| is_only_copy(&cut(*number).0)).expect("such a moment");

    let (world, id) = cut(number);
    let dir =
        if names(&world, "/one").iter().any(|name| name.ends_with("-future")) { "/one" } else { "/two" };
    let copy = names(&world, dir).into_iter().find(|name| name.ends_with("-future")).unwrap();
    world.corrupt(format!("{dir}/{copy}/thalweg.arrival"), 60, 1).unwrap();
    let server = Server::start(&world, &two_dirs(1));
    assert!(server.log(id).unwrap().corruption().is_some());
    let (io, log_dir) = (server.runner.io(0).clone(), std::path::Path::new(dir).join("topic1-0"));
    let accept = async move {
        io.unlink(log_dir.join("thalweg.refused")).await.unwrap();
        io.sync_dir(log_dir.as_path()).await.unwrap();
    };
    server.run(id, accept).unwrap();
    drop(server);
    assert_eq!(ids(&Server::start(&world.power_loss(), &two_dirs(1)), id), [1, 2, 3, 4]);

    for failing in ["/one", "/two"] {
        let (world, id) = cut(number);
        world.inject(Fault::error(Errno::EIO).on(OpKind::SyncDir).path(failing).nth(1));
        let server = Server::start(&world, &two_dirs(1));
        assert!(server.log(id).is_none(), "{failing}: its directory is left out, or the copy waits for it");
        drop(server);
        assert_eq!(ids(&Server::start(&world.power_loss(), &two_dirs(1)), id), [1, 2, 3, 4], "{failing}");
    }
}
