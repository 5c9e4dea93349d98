//! Frees the blocks of deleted files incrementally. With `mount -o discard`, freeing a gigabyte at once keeps a device busy
//! for hundreds of milliseconds, and journal commits wait behind that.
//!
//! Partitions that are written at the same rate expire together, so a shard frees one file of a directory at a time, and pauses
//! after each step. Deletion has to outpace the producers, so their rate shortens the pauses, and once there are none it
//! enlarges the steps. There are no pauses either while nothing is appended, and a disk that is short of space also gets the
//! largest steps.
//!
//! A file that other programs can access is never truncated. It is unlinked first, so that it cannot be
//! opened or linked later, and then shortened only while it has no name and no other descriptor. If that
//! cannot be determined, the kernel frees it at once.

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_io::io::{FileUsers, Monotonic, OpenMode};
use thalweg_engine_io::reactor::sync::Semaphore;
use thalweg_engine_io::reactor::{Boxed, File, Io};

use crate::bounds::{
    DISCARD_IDLE_AFTER, DISCARD_PAUSE_MAX, DISCARD_PAUSE_SHARE, DISCARD_PER_APPENDED, DISCARD_STEP_BYTES,
    DISCARD_STEP_BYTES_MAX, OWN_CLOSE_CHECKS, OWN_CLOSE_PAUSE,
};
use crate::canary::Canary;
use crate::disk::DiskSpace;

/// Deletes large files one at a time, in throttled steps. Clones share the queue.
#[derive(Clone)]
pub struct Discarder {
    io: Io,
    space: Rc<DiskSpace>,
    lock: Rc<Semaphore>,
    /// When a step last saw new appends, and the total bytes appended at that time.
    last_append: Rc<Cell<(Monotonic, u64)>>,
}

impl Discarder {
    pub fn new(io: &Io, space: &Rc<DiskSpace>) -> Discarder {
        Discarder {
            io: io.clone(),
            space: Rc::clone(space),
            lock: Rc::new(Semaphore::new(1)),
            last_append: Rc::default(),
        }
    }

    pub fn io(&self) -> &Io {
        &self.io
    }

    /// Removes a file, and frees its blocks in steps. A power loss may restore a part of it, so use this only
    /// for files that recovery deletes without reading them.
    ///
    /// # Errors
    /// As unlink(2).
    pub fn discard_file<'a>(&'a self, path: &'a Path) -> Boxed<'a, io::Result<()>> {
        Box::pin(async move {
            let open = || self.io.open(path, OpenMode::Direct);
            // The file is closed again before the wait for the lock, because thousands of files may be waiting.
            if !open().await.and_then(|file| file.len()).is_ok_and(|bytes| bytes > DISCARD_STEP_BYTES) {
                return self.io.unlink(path).await;
            }
            let _one = self.lock.acquire(1).await;
            let file = open().await;
            self.io.unlink(path).await?;
            if let Ok(file) = file {
                self.shorten(&file).await;
            }
            Ok(())
        })
    }

    /// Frees all but the last step of a file whose name was removed, without waiting for other deletions. Closing it frees the rest.
    pub async fn shorten(&self, file: &File) {
        let mut left = file.len().unwrap_or(0);
        let mut step_bytes = DISCARD_STEP_BYTES;
        while left > DISCARD_STEP_BYTES && self.is_unreachable(file).await {
            // Truncating within a block would make the file system read and rewrite that block.
            left = left.next_multiple_of(DISCARD_STEP_BYTES).saturating_sub(step_bytes);
            let began = self.io.now();
            if file.truncate(left).await.is_err() {
                break;
            }
            let pace = self.pace_after(began);
            step_bytes = pace.step_bytes;
            self.io.sleep(pace.pause).await;
        }
    }

    async fn is_unreachable(&self, file: &File) -> bool {
        let users = settled_users(&self.io, file).await;
        users.is_ok_and(|users| users.hard_links == 0 && users.is_open_elsewhere == Some(false))
            || Canary::SharedFileTruncated.is_active()
    }

    /// The pause and the step size after a step that started at `began`.
    fn pace_after(&self, began: Monotonic) -> Pace {
        if self.space.needs_space_urgently() {
            return Pace::URGENT;
        }
        let (now, appended_bytes) = (self.io.now(), self.space.appended_bytes());
        let (then, bytes_then) = self.last_append.get();
        if appended_bytes > bytes_then {
            self.last_append.set((now, appended_bytes));
        } else if now.since(then) >= DISCARD_IDLE_AFTER {
            return Pace::IDLE;
        }
        let append_rate = (appended_bytes - bytes_then) as f64 / now.since(then).as_secs_f64().max(1e-9);
        Pace::after(now.since(began), append_rate)
    }
}

/// The pause before the next step, and its size.
#[derive(Debug, PartialEq, Eq)]
struct Pace {
    pause: Duration,
    /// A multiple of [`DISCARD_STEP_BYTES`].
    step_bytes: u64,
}

impl Pace {
    const IDLE: Pace = Pace { pause: Duration::ZERO, step_bytes: DISCARD_STEP_BYTES };
    const URGENT: Pace = Pace { pause: Duration::ZERO, step_bytes: DISCARD_STEP_BYTES_MAX };

    /// The pace after a step of duration `took`, while producers append `append_rate` bytes per second.
    fn after(took: Duration, append_rate: f64) -> Pace {
        let rate = (append_rate * DISCARD_PER_APPENDED).max(1.0);
        let needed_bytes = (rate * took.as_secs_f64()) as u64;
        let step_bytes = needed_bytes.clamp(1, DISCARD_STEP_BYTES_MAX).next_multiple_of(DISCARD_STEP_BYTES);
        let spare = Duration::from_secs_f64(step_bytes as f64 / rate).saturating_sub(took);
        Pace { pause: spare.min(took * DISCARD_PAUSE_SHARE).min(DISCARD_PAUSE_MAX), step_bytes }
    }
}

/// The file's hard links and other descriptors, after those that this shard has just dropped have had time to close.
pub async fn settled_users(io: &Io, file: &File) -> std::io::Result<FileUsers> {
    for _ in 1..OWN_CLOSE_CHECKS {
        match file.users()? {
            FileUsers { hard_links: 0 | 1, is_open_elsewhere: Some(true) } => io.sleep(OWN_CLOSE_PAUSE).await,
            users => return Ok(users),
        }
    }
    file.users()
}

#[cfg(test)]
mod tests {
    use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimRunner, SimWorld};

    use super::*;

    const STEP: u64 = DISCARD_STEP_BYTES;
    const FILE_BYTES: u64 = 6 * STEP + 123;

    #[test]
    fn with_few_appends_deletion_takes_a_quarter_of_the_time() {
        let pause = Duration::from_millis(3);
        for append_rate in [0.0, 1e6, 100e6] {
            assert_eq!(Pace::after(Duration::from_millis(1), append_rate), Pace { pause, step_bytes: STEP });
        }
    }

    #[test]
    fn deletion_uses_the_smallest_step_that_outpaces_the_producers() {
        for took in [100, 1_000, 10_000].map(Duration::from_micros) {
            for append_rate in [10e6, 300e6, 2e9] {
                let Pace { pause, step_bytes } = Pace::after(took, append_rate);
                let rate = |bytes, time: Duration| bytes as f64 / time.as_secs_f64();
                assert!(rate(step_bytes, took + pause) > 1.9 * append_rate, "{took:?}, {append_rate}");
                assert!(rate(step_bytes - STEP, took) < 2.0 * append_rate, "{took:?}, {append_rate}");
            }
        }
    }

    fn discarder(runner: &SimRunner) -> Discarder {
        Discarder::new(runner.io(0), &Rc::new(DiskSpace::new(runner.io(0), Path::new("/data"))))
    }

    /// Deletes three files concurrently. Returns samples of how many still have a name, and of the disk bytes in use.
    fn usage_while_discarding(world: &SimWorld) -> Vec<(u64, u64)> {
        let runner = SimRunner::new(world, 1);
        let (io, dir, discarder) = (runner.io(0).clone(), Path::new("/data"), discarder(&runner));
        for name in ["a", "b", "c"] {
            world.put_file(dir.join(name), &vec![1; FILE_BYTES as usize]).unwrap();
            let discarder = discarder.clone();
            io.spawn("discard", async move { discarder.discard_file(&dir.join(name)).await.unwrap() })
                .detach();
        }
        let watch = async move {
            let mut seen: Vec<(u64, u64)> = Vec::new();
            while seen.last().is_none_or(|(_, used)| *used > 0) {
                let (free, total) = io.driver().disk_space(dir).unwrap();
                seen.push((io.driver().list_dir(dir).unwrap().len() as u64, total - free));
                io.sleep(Duration::from_micros(20)).await;
            }
            seen
        };
        runner.run(0, Duration::from_secs(60), watch).unwrap()
    }

    /// Freed concurrently, sixteen partitions that expire together would each take a quarter of the device's time.
    #[test]
    fn files_are_freed_one_at_a_time_and_in_whole_blocks() {
        let world = SimWorld::new(SimOptions::new(1));
        let whole = FILE_BYTES.next_multiple_of(thalweg_engine_io::io::PAGE_BYTES as u64);
        for (named, used) in usage_while_discarding(&world) {
            // The last step of the previous file may not be closed yet.
            let unnamed = used - named * whole;
            assert!(
                unnamed <= whole + STEP && [0, whole % STEP].contains(&(unnamed % STEP)),
                "{named} {used}"
            );
        }
        assert_eq!(world.freed_bytes_max(), STEP);
    }

    #[test]
    fn a_file_with_another_link_or_a_reader_is_not_truncated() {
        let (world, contents) = (SimWorld::new(SimOptions::new(1)), vec![1; FILE_BYTES as usize]);
        for path in ["/data/linked", "/data/read", "/other/target"] {
            world.put_file(path, &contents).unwrap();
        }
        world.hard_link("/data/linked", "/backup/linked").unwrap();
        world.symlink("/other/target", "/data/symlink").unwrap();
        let (runner, reader) = (SimRunner::new(&world, 1), world.open_reader("/data/read").unwrap());
        for path in ["/data/linked", "/data/read", "/data/symlink"] {
            let discarder = discarder(&runner);
            let discard = async move { discarder.discard_file(Path::new(path)).await };
            runner.run(0, Duration::from_secs(60), discard).unwrap().unwrap();
            assert_eq!(world.read_file(path), None);
        }
        let kept = [world.read_file("/backup/linked"), world.read_file("/other/target"), Some(reader.read())];
        assert!(kept.iter().all(|kept| kept.as_ref() == Some(&contents)));
    }

    #[test]
    fn a_file_is_unlinked_before_it_is_truncated() {
        let world = SimWorld::new(SimOptions::new(1));
        world.put_file("/data/a", &vec![1; FILE_BYTES as usize]).unwrap();
        world.inject(Fault::stall(Duration::from_secs(10)).on(OpKind::Truncate).nth(2));
        let runner = SimRunner::new(&world, 1);
        let discarder = discarder(&runner);
        runner
            .io(0)
            .spawn("discard", async move { discarder.discard_file("/data/a".as_ref()).await })
            .detach();
        runner.run_for(Duration::from_secs(1)).unwrap();
        assert!(world.freed_bytes_max() > 0 && world.open_reader("/data/a").is_err());
    }

    #[test]
    fn files_queued_for_deletion_hold_no_descriptors() {
        let world = SimWorld::new(SimOptions { open_files_max: 4, ..SimOptions::new(1) });
        let runner = SimRunner::new(&world, 1);
        let (io, dir) = (runner.io(0), Path::new("/data"));
        world.make_dirs(dir).unwrap();
        world.inject(Fault::stall(Duration::from_secs(10)).on(OpKind::Truncate).nth(1));
        let discarder = Discarder::new(io, &Rc::new(DiskSpace::new(io, dir)));
        for number in 0..8 {
            let (path, discarder) = (dir.join(number.to_string()), discarder.clone());
            world.put_file(&path, &vec![1; 2 * STEP as usize]).unwrap();
            io.spawn("discard", async move { discarder.discard_file(&path).await.unwrap() }).detach();
            runner.run_for(Duration::from_millis(100)).unwrap();
        }
        runner.run_for(Duration::from_secs(60)).unwrap();
        // A file that could not be opened would have been freed at once.
        assert_eq!((world.freed_bytes_max(), io.driver().list_dir(dir).unwrap().len()), (STEP, 0));
    }

    #[test]
    fn deletion_is_not_throttled_on_a_nearly_full_disk() {
        let world = SimWorld::new(SimOptions { disk_bytes: 3 * FILE_BYTES + STEP / 4, ..SimOptions::new(1) });
        usage_while_discarding(&world);
        assert_eq!(world.freed_bytes_max(), 6 * STEP);
    }
}
