//! Frees the blocks of deleted files incrementally. With `mount -o discard`, freeing a gigabyte at once keeps a device busy
//! for hundreds of milliseconds, and journal commits wait behind that.
//!
//! Partitions that are written at the same rate expire together, so a shard frees one file of a directory at a time, and pauses
//! after each step, the longer the more shards and jobs share the disk's [budget](super::Budget). Deletion has to outpace the producers, so
//! their rate shortens the pauses, and once there are none it enlarges the steps. There are no pauses either while nothing is appended,
//! and a disk that is short of space also gets the largest steps.
//!
//! A file that other programs can access is never truncated. It is unlinked first, so that it cannot be
//! opened or linked later, and then shortened only while it has no name and no other descriptor. If that
//! cannot be determined, the kernel frees it at once.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_io::io::{FileUsers, Monotonic, OpenMode};
use thalweg_engine_io::reactor::sync::Semaphore;
use thalweg_engine_io::reactor::{Boxed, File, Io};

use crate::bounds::{
    DISCARD_PAUSE_MAX, DISCARD_PAUSE_SHARE, DISCARD_PER_APPENDED, DISCARD_STEP_BYTES, DISCARD_STEP_BYTES_MAX,
    OWN_CLOSE_CHECKS, OWN_CLOSE_PAUSE, SHARED_PAUSE_MAX,
};
use crate::canary::Canary;
use crate::disk::{DiskSpace, Job, Share};

/// Deletes large files one at a time, in throttled steps. Clones share the queue.
#[derive(Clone)]
pub struct Discarder {
    io: Io,
    space: Rc<DiskSpace>,
    lock: Rc<Semaphore>,
}

impl Discarder {
    pub fn new(io: &Io, space: &Rc<DiskSpace>) -> Discarder {
        Discarder { io: io.clone(), space: Rc::clone(space), lock: Rc::new(Semaphore::new(1)) }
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
        let (mut step_bytes, share) = (DISCARD_STEP_BYTES, self.space.budget().join(Job::Discard));
        while left > DISCARD_STEP_BYTES && self.is_unreachable(file).await {
            // Truncating within a block would make the file system read and rewrite that block.
            left = left.next_multiple_of(DISCARD_STEP_BYTES).saturating_sub(step_bytes);
            let began = self.io.now();
            if file.truncate(left).await.is_err() {
                break;
            }
            let pace = self.pace_after(began, &share);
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
    fn pace_after(&self, began: Monotonic, share: &Share) -> Pace {
        if self.space.needs_space_urgently() {
            return Pace::URGENT;
        }
        let (now, budget) = (self.io.now(), self.space.budget());
        if !budget.has_producers(now) {
            return Pace::IDLE;
        }
        let step_time_max = budget.time_to_outpace(DISCARD_STEP_BYTES, DISCARD_PER_APPENDED, now);
        Pace::after(now.since(began), step_time_max, share.parts(now))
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

    /// The pace after a step of duration `took`. To outpace the producers, the smallest step and its pause may take `step_time_max`.
    fn after(took: Duration, step_time_max: Duration, parts: u32) -> Pace {
        let steps = took.div_duration_f64(step_time_max).ceil() as u64;
        let steps = steps.clamp(1, DISCARD_STEP_BYTES_MAX / DISCARD_STEP_BYTES);
        let spare = step_time_max.mul_f64(steps as f64).saturating_sub(took);
        let alone = took + (took * DISCARD_PAUSE_SHARE).min(DISCARD_PAUSE_MAX);
        Pace {
            pause: spare.min(alone * parts - took).min(SHARED_PAUSE_MAX),
            step_bytes: steps * DISCARD_STEP_BYTES,
        }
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

    fn pace(took: Duration, append_rate: f64, parts: u32) -> Pace {
        Pace::after(took, Duration::from_secs_f64(STEP as f64 / (append_rate * DISCARD_PER_APPENDED)), parts)
    }

    #[test]
    fn with_few_appends_all_deletions_together_take_a_quarter_of_the_time() {
        for (append_rate, parts, pause_ms) in [(1.0, 1, 3), (100e6, 1, 3), (1e6, 16, 63)] {
            let pause = Duration::from_millis(pause_ms);
            assert_eq!(pace(Duration::from_millis(1), append_rate, parts), Pace { pause, step_bytes: STEP });
        }
    }

    #[test]
    fn deletion_uses_the_smallest_step_that_outpaces_the_producers() {
        for took in [100, 1_000, 10_000].map(Duration::from_micros) {
            for (append_rate, parts) in [(10e6, 1), (10e6, 64), (300e6, 1), (300e6, 16), (2e9, 1)] {
                let Pace { pause, step_bytes } = pace(took, append_rate, parts);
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
