//! The files of a simulated machine, as an operator's tools see them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use thalweg_engine_core::io::Driver;
use thalweg_engine_sim::SimWorld;
use thalweg_protocol::batch::BatchView;

/// A stored batch. Its CRC identifies it within a test, barring a collision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Batch {
    pub offset: i64,
    pub crc: u32,
    /// The offset after the batch's last record.
    pub end: i64,
}

impl Batch {
    pub fn of(view: &BatchView<'_>) -> Batch {
        let crc = u32::from_be_bytes(view.bytes()[17..21].try_into().unwrap());
        Batch { offset: view.base_offset(), crc, end: view.last_offset() + 1 }
    }
}

/// The valid batches at the start of `bytes`, and their length.
pub fn valid_prefix(bytes: &[u8]) -> (Vec<Batch>, usize) {
    let (mut batches, mut at) = (Vec::new(), 0);
    while let Some(view) = BatchView::parse(&bytes[at..]).ok().filter(BatchView::crc_ok) {
        batches.push(Batch::of(&view));
        at += view.total_bytes();
    }
    (batches, at)
}

pub fn name_of(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// The sorted entries of a directory, each with whether it is a directory. Empty if `dir` does not exist.
pub fn entries(world: &SimWorld, dir: &Path) -> Vec<(PathBuf, bool)> {
    let listed = world.driver().list_dir(dir).unwrap_or_default();
    let mut entries = Vec::from_iter(listed.into_iter().map(|entry| (dir.join(entry.name), entry.is_dir)));
    entries.sort();
    entries
}

/// All files below a directory, through links.
pub fn files(world: &SimWorld, dir: &Path) -> Vec<PathBuf> {
    let below = |(path, is_dir): (PathBuf, bool)| if is_dir { files(world, &path) } else { vec![path] };
    entries(world, dir).into_iter().flat_map(below).collect()
}

pub fn exists(world: &SimWorld, path: &Path) -> bool {
    world.read_link(path).is_some()
        || entries(world, path.parent().unwrap()).iter().any(|(other, _)| other == path)
}

/// A partition's segments, in order.
pub fn segments(world: &SimWorld, directory: &Path) -> Vec<PathBuf> {
    files(world, directory).into_iter().filter(|path| name_of(path).ends_with(".log")).collect()
}

pub fn base_offset(segment: &Path) -> i64 {
    name_of(segment)[..20].parse().unwrap()
}

pub fn batches_in(world: &SimWorld, files: &[PathBuf]) -> BTreeSet<Batch> {
    files.iter().flat_map(|path| valid_prefix(&world.read_file(path).unwrap_or_default()).0).collect()
}

/// The batches of a partition that a read by offset can reach. A segment from before a truncation may have
/// others, at or above the next segment's base offset. Kafka neither serves nor keeps those.
pub fn reachable_batches(world: &SimWorld, directory: &Path) -> BTreeSet<Batch> {
    let all = segments(world, directory);
    let ends = all.iter().skip(1).map(|next| base_offset(next)).chain([i64::MAX]);
    let of_segment = |(segment, end): (&PathBuf, i64)| {
        batches_in(world, std::slice::from_ref(segment)).into_iter().filter(move |batch| batch.offset < end)
    };
    all.iter().zip(ends).flat_map(of_segment).collect()
}

/// The batches of a partition that no read by offset can reach.
pub fn shadowed_batches(world: &SimWorld, directory: &Path) -> BTreeSet<Batch> {
    &batches_in(world, &segments(world, directory)) - &reachable_batches(world, directory)
}

/// The batches of a partition's segments that start within an earlier segment.
pub fn overlapping_batches(world: &SimWorld, directory: &Path) -> BTreeSet<Batch> {
    let (mut overlapping, mut end) = (BTreeSet::new(), 0);
    for segment in segments(world, directory) {
        let batches = batches_in(world, std::slice::from_ref(&segment));
        if base_offset(&segment) < end {
            overlapping.extend(&batches);
        }
        end = end.max(batches.last().map_or(0, |last| last.end));
    }
    overlapping
}

/// The batches in all segments below a directory, including segment data that was moved aside.
pub fn batches_below(world: &SimWorld, dir: &Path) -> BTreeSet<Batch> {
    let mut files = files(world, dir);
    files.retain(|path| name_of(path).contains(".log"));
    batches_in(world, &files)
}

/// Like `batches_below`, but does not follow symbolic links, because a copy has only the link.
pub fn own_batches(world: &SimWorld, dir: &Path) -> BTreeSet<Batch> {
    let mut files = segments(world, dir);
    files.retain(|path| path.ancestors().all(|above| world.read_link(above).is_none()));
    batches_in(world, &files)
}

/// The files of some directories at one moment.
#[derive(Clone, Default)]
pub struct Copy(pub BTreeMap<PathBuf, Vec<u8>>);

impl Copy {
    /// Copies the files of `dirs`. The journal files, which are large, are included only with `is_whole`.
    pub fn of(world: &SimWorld, dirs: &[PathBuf], is_whole: bool) -> Copy {
        let all = dirs.iter().flat_map(|dir| files(world, dir));
        let wanted = all.filter(|path| is_whole || !name_of(path).starts_with("thalweg-journal."));
        Copy(wanted.filter_map(|path| Some((path.clone(), world.read_file(&path)?))).collect())
    }

    /// Writes the copied files below `from` to the same relative paths below `to`.
    pub fn restore(&self, world: &SimWorld, from: &Path, to: &Path) {
        for (path, content) in self.0.iter().filter(|(path, _)| path.starts_with(from)) {
            let below = path.strip_prefix(from).unwrap();
            put(
                world,
                &if below.as_os_str().is_empty() { to.to_path_buf() } else { to.join(below) },
                content,
            );
        }
    }
}

/// Replaces a file, without changing the content of its other hard links.
pub fn put(world: &SimWorld, path: &Path, content: &[u8]) {
    let _ = world.remove(path);
    world.put_file(path, content).unwrap();
}
