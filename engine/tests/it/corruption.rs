//! Bit rot: flips one bit anywhere in a stopped server's files, and checks the next start.
//!
//! Every acknowledged batch must be returned byte for byte, or the loss must be reported: by the start, its
//! recovery report, a read error, or a preserved torn end of the journal. `partition.metadata` is excluded.
//! It is Kafka's text file without a checksum, so a flipped bit turns its topic id into another valid one,
//! which cannot be detected.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::{LogOptions, ReadRequest};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{DiskImage, SimOptions, SimWorld};
use thalweg_protocol::batch::{ATTRIBUTES_AT, BatchView};
use uuid::Uuid;

use crate::batch::{self, BatchId};
use crate::harness::{Server, StartFailure, engine_options};
use crate::seeds;

/// In a run of at least this many zeros (padding or unwritten space), only some bytes are flipped.
const ZEROS_MIN: usize = 32;
/// The distance between flipped bytes in a run of zeros.
const ZEROS_STRIDE: usize = 509;
/// The distance between flipped bytes after a file's last non-zero byte, where all sectors are alike.
const BLANK_STRIDE: usize = 64 << 10;
/// The number of flips that are tested on one loaded disk image.
const FLIPS_PER_IMAGE: usize = 256;

type Batches = BTreeMap<i64, Vec<u8>>;

/// A stopped server's disk, and what it had acknowledged.
struct Stopped {
    image: DiskImage,
    acked: BTreeMap<PartitionId, Batches>,
    /// The batch of the last commit. No later commit proves that it was complete.
    last: Option<(PartitionId, i64)>,
}

fn options() -> EngineOptions {
    let log = LogOptions { segment_bytes: 1536, index_interval_bytes: 256, ..LogOptions::default() };
    EngineOptions { default_log_options: log, ..engine_options(1) }
}

fn partition(topic: u128) -> (PartitionId, TopicPartition) {
    let id = PartitionId { topic: Uuid::from_u128(topic), index: 0 };
    (id, TopicPartition { topic: format!("topic{topic}"), partition: 0 })
}

fn append(server: &Server, id: PartitionId, number: BatchId) -> i64 {
    let log = server.log(id).unwrap();
    let batch = batch::build(number, 2, 150, 1_700_000_000_000 + number as i64, None);
    server.run(id, async move { log.append(batch).await }).unwrap().unwrap().base_offset
}

/// Two partitions with rolled segments, a checkpoint, and commits after it.
fn stopped(cleanly: bool) -> Stopped {
    let world = SimWorld::new(SimOptions::new(11));
    let server = Server::start(&world, &options());
    let ids = [1, 2].map(|topic| {
        let (id, name) = partition(topic);
        let storage = server.storage_of(id).clone();
        let log = options().default_log_options.into();
        server.run(id, async move { storage.create(&name, id, log).await.map(drop) }).unwrap().unwrap();
        id
    });
    let mut last = None;
    for number in 0..18 {
        let id = ids[usize::from(number % 3 == 0)];
        last = Some((id, append(&server, id, number)));
        if number == 11 {
            let storage = server.storage_of(id).clone();
            let volume = storage.volumes()[0].clone();
            server.run(id, async move { storage.checkpoint(&volume, false).await }).unwrap().unwrap();
        }
    }
    let acked = ids.map(|id| (id, by_offset(server.read_all(id).unwrap().unwrap())));
    if cleanly {
        server.shutdown().unwrap();
    }
    drop(server);
    let image = world.process_kill().live_image();
    Stopped { image, acked: acked.into(), last: last.filter(|_| !cleanly) }
}

fn by_offset(batches: Vec<Vec<u8>>) -> Batches {
    let base_offset = |batch: &[u8]| BatchView::parse(batch).unwrap().base_offset();
    batches.into_iter().map(|batch| (base_offset(&batch), batch)).collect()
}

/// The positions to flip: every byte outside long runs of zeros, and a sample within them.
fn positions(contents: &[u8]) -> Vec<usize> {
    let used = contents.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut positions = Vec::new();
    let mut at = 0;
    while at < used {
        let zeros = contents[at..used].iter().take_while(|byte| **byte == 0).count();
        if zeros < ZEROS_MIN {
            positions.extend(at..at + zeros.max(1));
            at += zeros.max(1);
        } else {
            positions.extend((at..at + zeros).step_by(ZEROS_STRIDE));
            at += zeros;
        }
    }
    positions.extend((used..contents.len()).step_by(BLANK_STRIDE));
    positions
}

/// One flipped bit, and the expected state that the next start is checked against.
struct Flip<'a> {
    stopped: &'a Stopped,
    path: &'a Path,
    position: usize,
}

impl Flip<'_> {
    /// # Errors
    /// A description of the corruption that went unreported.
    fn check(&self, world: &SimWorld) -> Result<(), String> {
        let server = match Server::try_start(world, &options()) {
            Ok(server) => server,
            Err(StartFailure::Refused(error)) => return self.is_named(&error.to_string()),
            Err(StartFailure::Run(error)) => return Err(format!("the start does not end: {error:?}")),
        };
        for (id, acked) in &self.stopped.acked {
            let is_refused =
                |(name, _): &(TopicPartition, _)| server.log(*id).is_some_and(|log| log.name() == name);
            if server.report.offline_partitions.iter().any(is_refused) {
                continue;
            }
            if self.path.extension().is_some_and(|kind| kind == "log" || kind == "index") {
                read_each_offset(&server, *id, acked.clone())?;
            }
            match server.read_all(*id).map_err(|error| format!("{error:?}"))? {
                Ok(found) => self.check_batches(world, *id, acked, &by_offset(found))?,
                Err(error) if error.contains("is corrupt at byte") => (),
                Err(error) => return Err(format!("a read fails with {error}")),
            }
        }
        Ok(())
    }

    fn is_named(&self, error: &str) -> Result<(), String> {
        let name = self.path.file_name().unwrap().to_string_lossy();
        if error.contains(&*name) { Ok(()) } else { Err(format!("refused without the file's name: {error}")) }
    }

    fn check_batches(
        &self,
        world: &SimWorld,
        id: PartitionId,
        acked: &Batches,
        found: &Batches,
    ) -> Result<(), String> {
        for (base_offset, batch) in found {
            if acked.get(base_offset) != Some(batch) {
                return Err(format!("other bytes are served at {base_offset}"));
            }
        }
        let lost: Vec<_> = acked.keys().filter(|base| !found.contains_key(base)).copied().collect();
        let [only] = lost[..] else {
            return if lost.is_empty() { Ok(()) } else { Err(format!("{lost:?} are lost")) };
        };
        let is_kept = || world.live_image().keys().any(|path| path.to_string_lossy().ends_with(".torn"));
        if self.stopped.last == Some((id, only)) && is_kept() {
            return Ok(());
        }
        Err(format!("{only} is lost"))
    }
}

/// A reader may resume at any offset. A corrupt header that the search skips must not be mistaken for a compaction gap.
fn read_each_offset(server: &Server, id: PartitionId, acked: Batches) -> Result<(), String> {
    let log = server.log(id).ok_or("there is no such partition")?;
    let reads = server.run(id, async move {
        for offset in 0..log.high_watermark().get() {
            let expected = acked.range(..=offset).next_back().map(|(_, batch)| batch);
            match log.read(ReadRequest { offset, max_bytes: 1, at_least_one: true, once: false }).await {
                Ok(slice) if Some(&slice.bytes.concat()) == expected => (),
                Ok(_) => return Err(format!("a read at {offset} returns another batch")),
                Err(ReadError::Corrupt(_)) => (),
                Err(error) => return Err(format!("a read at {offset} fails with {error}")),
            }
        }
        Ok(())
    });
    reads.map_err(|error| format!("{error:?}"))?
}

/// A file, a byte of it, and the bit to flip.
type Place = (PathBuf, usize, u8);

/// Lists one bit of each byte, and every bit of the bytes that no batch CRC covers, because a small change to
/// an offset's low bytes looks plausible.
fn flips(image: &DiskImage) -> Vec<Place> {
    let swept = image.iter().filter(|(path, _)| !path.ends_with("partition.metadata"));
    let bits = |path: &Path, contents: &[u8], at: usize| {
        let uncovered = path.extension().is_some_and(|it| it == "log") && is_uncovered(contents, at);
        if uncovered { 0..8 } else { at as u8 % 8..at as u8 % 8 + 1 }
    };
    let places = |(path, contents): (&PathBuf, &Vec<u8>)| -> Vec<Place> {
        let at = |at: usize| bits(path, contents, at).map(move |bit| (path.clone(), at, bit));
        positions(contents).into_iter().flat_map(at).collect()
    };
    swept.flat_map(places).collect()
}

/// Whether a segment's byte belongs to the part of a batch's header that its CRC leaves out.
fn is_uncovered(segment: &[u8], at: usize) -> bool {
    let mut start = 0;
    while let Ok(view) = BatchView::parse(&segment[start..]) {
        if at < start + view.total_bytes() {
            return at < start + ATTRIBUTES_AT;
        }
        start += view.total_bytes();
    }
    false
}

fn sweep(test: &str, cleanly: bool) {
    let stopped = stopped(cleanly);
    let flips = flips(&stopped.image);
    for kind in ["thalweg-checkpoint", "thalweg-journal", ".log", ".index", ".timeindex"] {
        assert!(
            flips.iter().any(|(path, ..)| path.to_string_lossy().contains(kind)),
            "there is no {kind} file"
        );
    }
    let chunks: Vec<_> = flips.chunks(FLIPS_PER_IMAGE).collect();
    seeds::run_numbered(test, chunks.len() as u64, |chunk| {
        let disk = SimWorld::load_image(SimOptions::new(12), &stopped.image).unwrap();
        for (path, position, bit) in chunks[chunk as usize] {
            let world = disk.fork(*position as u64);
            world.corrupt(path, *position as u64, 1 << bit).unwrap();
            let flip = Flip { stopped: &stopped, path, position: *position };
            let checked = catch_unwind(AssertUnwindSafe(|| flip.check(&world)));
            let wrong = checked.unwrap_or_else(|panic| Err(seeds::message_of(&*panic)));
            wrong.unwrap_or_else(|wrong| {
                panic!("bit {bit} of byte {} of {}: {wrong}", flip.position, path.display())
            });
        }
    });
}

#[test]
fn no_flipped_bit_after_an_unclean_stop_is_silent() {
    sweep("corruption::no_flipped_bit_after_an_unclean_stop_is_silent", false);
}

#[test]
fn no_flipped_bit_after_a_clean_stop_is_silent() {
    sweep("corruption::no_flipped_bit_after_a_clean_stop_is_silent", true);
}
