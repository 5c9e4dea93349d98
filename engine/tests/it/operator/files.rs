//! The files of a simulated machine, as an operator's tools see them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use thalweg_engine::io::Driver;
use thalweg_engine::io::sim::SimWorld;
use thalweg_protocol::batch::BatchView;

/// A stored batch. No two that a test sends have the same CRC, as far as chance allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Batch {
    pub offset: i64,
    pub crc: u32,
    /// The offset after it.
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

/// The entries of a directory in order, each with whether it is one itself. None if it does not exist.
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

/// The batches of a partition that an offset leads to. A segment from before a rewind of the log may have others, at or above the
/// base offset of the next. Kafka neither serves nor keeps those.
pub fn reachable_batches(world: &SimWorld, directory: &Path) -> BTreeSet<Batch> {
    let all = segments(world, directory);
    let ends = all.iter().skip(1).map(|next| base_offset(next)).chain([i64::MAX]);
    let of_segment = |(segment, end): (&PathBuf, i64)| {
        batches_in(world, std::slice::from_ref(segment)).into_iter().filter(move |batch| batch.offset < end)
    };
    all.iter().zip(ends).flat_map(of_segment).collect()
}

/// The other batches of a partition.
pub fn shadowed_batches(world: &SimWorld, directory: &Path) -> BTreeSet<Batch> {
    &batches_in(world, &segments(world, directory)) - &reachable_batches(world, directory)
}

/// The batches in all segments below a directory, and in what was moved aside of them.
pub fn batches_below(world: &SimWorld, dir: &Path) -> BTreeSet<Batch> {
    let mut files = files(world, dir);
    files.retain(|path| name_of(path).contains(".log"));
    batches_in(world, &files)
}

/// The same without what lies behind a symbolic link, of which a copy has only the link.
pub fn own_batches(world: &SimWorld, dir: &Path) -> BTreeSet<Batch> {
    let mut files = segments(world, dir);
    files.retain(|path| path.ancestors().all(|above| world.read_link(above).is_none()));
    batches_in(world, &files)
}

/// The files of some directories at one moment.
#[derive(Clone, Default)]
pub struct Copy(pub BTreeMap<PathBuf, Vec<u8>>);

impl Copy {
    /// `is_whole`: with the journal files, which are large.
    pub fn of(world: &SimWorld, dirs: &[PathBuf], is_whole: bool) -> Copy {
        let all = dirs.iter().flat_map(|dir| files(world, dir));
        let wanted = all.filter(|path| is_whole || !name_of(path).starts_with("thalweg-journal."));
        Copy(wanted.filter_map(|path| Some((path.clone(), world.read_file(&path)?))).collect())
    }

    /// Writes what it has below `from` to the same names below `to`.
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

/// Replaces a file, without changing what its other hard links have.
pub fn put(world: &SimWorld, path: &Path, content: &[u8]) {
    let _ = world.remove(path);
    world.put_file(path, content).unwrap();
}
