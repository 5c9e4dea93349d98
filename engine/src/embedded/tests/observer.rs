//! A reader for the crash simulation: it takes a snapshot at a random moment of a burst, reads it, and backs it up.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::reactor::Io;
use thalweg_engine_sim::{Prng, SimRunner, SimWorld};

use super::model::{Found, FoundLog, NAMES};
use super::{LIMIT, Machine};
use crate::{Error, Options, Snapshot};

#[derive(Default)]
pub struct Observer {
    pub seen: OnceCell<(Snapshot, Found)>,
    pub is_done: Cell<bool>,
    is_backed_up: Cell<bool>,
    path: String,
}

impl Observer {
    /// It refreshes the snapshot of an `earlier` one, if that has any.
    pub fn start(machine: &Machine, earlier: Option<&Rc<Observer>>, prng: &mut Prng) -> Rc<Observer> {
        let earlier = earlier.and_then(|earlier| earlier.seen.get()).map(|(snapshot, _)| snapshot.clone());
        let observer =
            Rc::new(Observer { path: format!("/backup{}", prng.below(u64::MAX)), ..Observer::default() });
        let (io, own, span) =
            (machine.runner.io(0).clone(), Rc::clone(&observer), prng.pick(&[1, 3_000, 30_000]));
        let delay = Duration::from_micros(prng.below(span));
        let task = async move {
            io.sleep(delay).await;
            let snapshot = match earlier {
                Some(earlier) => earlier.refreshed_on(&io).await.unwrap(),
                None => Snapshot::open_on(&io, "/data".into()).await.unwrap(),
            };
            if let Some(found) = unless_changed(read(&io, &snapshot).await) {
                own.seen.set((snapshot.clone(), found)).unwrap();
                let copied = snapshot
                    .view
                    .backup(&io, own.path.as_ref(), |_| Ok(()))
                    .await
                    .map_err(Error::of_snapshot);
                own.is_backed_up.set(unless_changed(copied).is_some());
            }
            own.is_done.set(true);
        };
        machine.runner.io(0).spawn("observer", task).detach();
        observer
    }

    /// Checks that each log of the snapshot reads as before or not at all, whatever the writer has done since.
    pub fn read_again(&self, machine: &Machine) {
        let (Some((snapshot, found)), io) = (self.seen.get().cloned(), machine.runner.io(0).clone()) else {
            return;
        };
        let _crashed = machine.runner.run(0, LIMIT, async move {
            for (name, before) in NAMES.into_iter().zip(found) {
                unless_changed(read_log(&io, &snapshot, name).await)
                    .inspect(|again| assert_eq!(*again, before));
            }
        });
    }

    /// After a crash, a backup is absent unless it has succeeded, or whole. Its temporary directory is refused, empty or whole.
    pub fn check_backup(&self, world: &SimWorld) {
        let Some((_, found)) = self.seen.get() else { return };
        match read_directory(world, &format!("{}.incomplete", self.path)) {
            Ok(left) => assert!(left == *found || left == Found::default()),
            Err(error) => assert!(matches!(error, Error::Io(_) | Error::Unusable(_)), "{error}"),
        }
        let world = world.fork(world.seed());
        world.rename("/data", "/original").unwrap();
        if world.rename(&self.path, "/data").is_err() {
            return assert!(!self.is_backed_up.get());
        }
        assert_eq!(read_directory(&world, "/data").unwrap(), *found);
        let machine = Machine::start(&world, Options::default());
        assert_eq!(super::crash::read(&machine, &NAMES.map(|name| machine.log(name))), *found);
    }
}

pub fn unless_changed<T>(result: Result<T, Error>) -> Option<T> {
    (!matches!(result, Err(Error::Changed))).then(|| result.unwrap())
}

/// Reads a directory that has no writer.
pub fn read_directory(world: &SimWorld, dir: &str) -> Result<Found, Error> {
    let runner = SimRunner::new(&world.fork(world.seed()), 1);
    let (io, dir) = (runner.io(0).clone(), dir.into());
    let found = runner.run(0, LIMIT, async move { read(&io, &Snapshot::open_on(&io, dir).await?).await });
    runner.io(0).shutdown();
    found.unwrap()
}

async fn read(io: &Io, snapshot: &Snapshot) -> Result<Found, Error> {
    let mut found = Found::default();
    for (name, log) in NAMES.into_iter().zip(&mut found) {
        *log = read_log(io, snapshot, name).await?;
    }
    Ok(found)
}

async fn read_log(io: &Io, snapshot: &Snapshot, name: &str) -> Result<FoundLog, Error> {
    if !snapshot.logs().contains(&(name.to_owned(), 0)) {
        return Ok(FoundLog::default());
    }
    FoundLog::collect(snapshot.offsets(name, 0)?, async |offset| {
        snapshot.read_on(io, name, 0, offset, 9_000).await
    })
    .await
}
