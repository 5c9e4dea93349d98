//! Creates a partition: chooses its log directory, and durably creates its directory there.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use nix::errno::Errno;
use thalweg_engine_format::options::LogOptions;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_io::error::{IoContext, IoFailure, StorageError};
use thalweg_engine_io::id::{METADATA_TOPIC_ID, PartitionId, TopicPartition};
use thalweg_engine_io::io::{DirEntry, OpenMode};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::small_file::sync;
use thalweg_engine_journal::disk::Claim;
use thalweg_engine_journal::journal::standing::Standing;
use thalweg_engine_log::log::Log;
use thalweg_engine_log::volume::Volume;

use super::Storage;
use crate::partition_mark::{is_unmarked, mark, topic_of};

const BOOTSTRAP_SNAPSHOT: &str = "00000000000000000000-0000000000.checkpoint";

/// Counts a new partition against its volume while its name is checked, because all partitions of a topic are
/// placed concurrently.
struct Reservation(Rc<Volume>);

impl Reservation {
    fn new(volume: &Rc<Volume>) -> Reservation {
        volume.reserved_logs.set(volume.reserved_logs.get() + 1);
        Reservation(Rc::clone(volume))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.reserved_logs.set(self.0.reserved_logs.get() - 1);
    }
}

impl Storage {
    /// Durably creates a partition. If it exists, it gets `options`, as by
    /// [`set_options`](Self::set_options), and is returned.
    ///
    /// # Errors
    /// If no log directory is online, the partition's directory cannot be created, or its name belongs to
    /// another topic.
    pub fn create<'a>(
        self: &'a Rc<Self>,
        name: &'a TopicPartition,
        id: PartitionId,
        options: Arc<LogOptions>,
    ) -> Boxed<'a, Result<Rc<Log>, StorageError>> {
        Box::pin(async move {
            if let Some(log) = self.log(id) {
                if log.name() != name {
                    // The partition's directory was renamed externally.
                    return Err(StorageError::NameTaken(log.directory()));
                }
                if let Err(error) = self.set_options(id, options).await {
                    tracing::warn!(
                        "Appends to {name} are rejected until its earlier records are durable: {error}"
                    );
                }
                return Ok(log);
            }
            self.check_links(name)?;
            self.finish_removal(id).await?;
            self.check_nothing_is_held(name, id)?;
            let begun = self.begun.borrow().get(&id).cloned();
            let volume = match begun {
                Some((volume, _)) if volume.takes_new_logs() => volume,
                Some(_) => return Err(StorageError::NoDirectory),
                None => self.place(id)?,
            };
            let directory = volume.dir().join(name.to_string());
            if !self.begun.borrow().contains_key(&id) {
                let _counted = Reservation::new(&volume);
                self.check_free(&directory, id).await?;
            }
            // A concurrent call for this partition may have started meanwhile, on another volume, or even finished.
            if let Some(log) = self.log(id) {
                return Ok(log);
            }
            let chosen = (volume, directory);
            let (volume, directory) = self.begun.borrow_mut().entry(id).or_insert(chosen).clone();
            let journal_prepared = volume.begin_use();
            self.forget_removed(&volume, name, id).await?;
            // The other facts are about a log that is gone.
            self.raise_standing(id, |it| Standing { is_incomplete: it.is_incomplete, ..Standing::COMPLETE })
                .await;
            self.make_directory(&directory, id).await?;
            mark(&self.io, &directory, &name.topic, id.topic).await?;
            sync(&self.io, volume.dir()).await?;
            journal_prepared.await?;
            self.begun.borrow_mut().remove(&id);
            let seed = LogSeed { id: Some(id), name: Some(name.clone()), directory, ..LogSeed::default() };
            if self.log(id).is_none() {
                self.adopt(seed, &options);
            }
            self.log(id).inspect(|log| self.removals.borrow_mut().created(log));
            volume.open_lane(options.lane()).await;
            self.log(id).ok_or(StorageError::NoDirectory)
        })
    }

    /// Checks that a partition without a log is not hidden behind a symbolic link that was broken at startup.
    ///
    /// # Errors
    /// The error of following that link.
    pub fn check_links(&self, name: &TopicPartition) -> Result<(), IoFailure> {
        self.volumes.first().map_or(Ok(()), |volume| volume.offline_links().check(name))
    }

    /// Whether [`check_links`](Self::check_links) fails for any partition of this broker, so that its list of
    /// logs is incomplete.
    pub fn has_broken_links(&self) -> bool {
        self.volumes.first().is_some_and(|volume| volume.offline_links().has_live_partition())
    }

    /// Keeps new partitions out of these log directories, as long as another one works (`cordoned.log.dirs`).
    pub fn set_cordoned_dirs(&self, dirs: &[PathBuf]) {
        self.cordoned.replace(dirs.to_vec());
    }

    /// Chooses the online log directory with the fewest partitions of this shard, among those with the lowest
    /// [`fullness`]. The metadata log always goes to the first. A full disk still has its reserve, for the
    /// partitions that consumers need to drain it.
    fn place(&self, id: PartitionId) -> Result<Rc<Volume>, StorageError> {
        if id.topic == METADATA_TOPIC_ID {
            return self.volumes.first().cloned().ok_or(StorageError::NoDirectory);
        }
        let (logs, begun) = (self.logs.borrow(), self.begun.borrow());
        let (before, from) = self.volumes.split_at(self.first_choice());
        let is_cordoned = |volume: &Volume| self.cordoned.borrow().iter().any(|dir| dir == volume.dir());
        let has_choice = self.volumes.iter().any(|volume| volume.takes_new_logs() && !is_cordoned(volume));
        let is_usable =
            |volume: &&Rc<Volume>| volume.takes_new_logs() && !(has_choice && is_cordoned(volume));
        let working = || from.iter().chain(before).filter(is_usable);
        let has_room = |volume: &&Rc<Volume>| volume.disk_space.check_claim(Claim::Reserve, 0).is_ok();
        let count = |volume: &&Rc<Volume>| {
            // Without a choice, counting would only make the creation of many partitions quadratic.
            if self.volumes.len() == 1 {
                return 0;
            }
            let there = logs.values().filter(|log| Rc::ptr_eq(&log.volume(), volume)).count();
            let begun = begun.values().filter(|(of, _)| Rc::ptr_eq(of, volume)).count();
            there + begun + volume.reserved_logs.get()
        };
        working().filter(has_room).min_by_key(|volume| (fullness(volume), count(volume))).cloned().ok_or_else(
            || match working().next() {
                Some(full) => {
                    IoFailure::new("allocate space for a new partition in", full.dir(), Errno::ENOSPC.into())
                        .into()
                }
                None => StorageError::NoDirectory,
            },
        )
    }

    /// The index of the volume that wins a tie. Shards start at evenly spaced directories, so that their
    /// leftover partitions do not all go to the first.
    fn first_choice(&self) -> usize {
        let (shard, shards, dirs) = (usize::from(self.shard.0), usize::from(self.shards), self.volumes.len());
        if shards >= dirs { shard % dirs.max(1) } else { shard * dirs / shards.max(1) }
    }

    /// Creates the partition's directory, unless it exists.
    async fn make_directory(&self, directory: &Path, id: PartitionId) -> Result<(), IoFailure> {
        match self.io.make_dir(directory).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                // The other topic may have been created meanwhile. A removal of this one must not purge its directory.
                self.check_spelling(directory)
                    .await
                    .inspect_err(|_| drop(self.begun.borrow_mut().remove(&id)))
            }
            made => made.context("create directory", directory),
        }
    }

    /// Checks that an existing directory has exactly this name. If the file system ignores case, it may be that of another topic.
    async fn check_spelling(&self, directory: &Path) -> Result<(), IoFailure> {
        let (Some(parent), Some(name)) = (directory.parent(), directory.file_name()) else { return Ok(()) };
        let entries = self.io.list_dir(parent).await.unwrap_or_default();
        let Some(other) = other_spelling(&entries, &name.to_string_lossy()) else { return Ok(()) };
        let what = format!(
            "the file system ignores case, and {other} is the directory of another topic. Leave it in place, delete the new \
             topic, and choose a name that differs in more than case"
        );
        Err(IoFailure::new("create directory", directory, io::Error::new(ErrorKind::AlreadyExists, what)))
    }

    /// Checks that an existing directory with the partition's name does not belong to another topic id, whose
    /// data must not be appended to.
    async fn check_free(&self, directory: &Path, id: PartitionId) -> Result<(), StorageError> {
        // Usually the directory does not exist. Check on a worker thread, because the lookup blocks while
        // sibling directories are being created.
        let found = self.io.open(directory, OpenMode::Buffered).await;
        if found.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(());
        }
        let Ok(mut entries) = self.io.list_dir(directory).await else { return Ok(()) };
        self.check_spelling(directory).await?;
        // Kafka's `kafka-storage.sh format` leaves a controller's first snapshot there.
        entries.retain(|entry| id.topic != METADATA_TOPIC_ID || entry.name != BOOTSTRAP_SNAPSHOT);
        if is_unmarked(&entries)
            || topic_of(&self.io, directory).await.is_ok_and(|topic| topic == Some(id.topic))
        {
            return Ok(());
        }
        Err(StorageError::NameTaken(directory.to_path_buf()))
    }
}

/// The entry that differs from `name` only in case, unless one has exactly that name.
fn other_spelling<'e>(entries: &'e [DirEntry], name: &str) -> Option<&'e str> {
    let mut names = entries.iter().map(|entry| entry.name.as_str());
    let is_listed = names.clone().any(|listed| listed == name);
    names.find(|listed| !is_listed && listed.eq_ignore_ascii_case(name))
}

/// Zero while a quarter of the disk is free. Beyond that, it rises with every 5 %.
fn fullness(volume: &Volume) -> u64 {
    volume.disk_space.space().map_or(0, |(free, total)| 5_u64.saturating_sub(free / (total / 20).max(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_matches_only_without_case_is_that_of_another_topic() {
        let entry = |name: &str| DirEntry { name: name.to_owned(), is_dir: true, len: 0, modified_ms: 0 };
        let entries = ["Events-0", "events-0", "orders-0"].map(entry);
        let found =
            ["Orders-0", "orders-0", "events-0", "Orders-1"].map(|name| other_spelling(&entries, name));
        assert_eq!(found, [Some("orders-0"), None, None, None]);
    }
}
