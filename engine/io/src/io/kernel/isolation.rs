//! Keeps a frozen or hung file system from taking all of a driver's workers.
//!
//! Each log directory has a quota of operations in flight for each [`Class`], and a ring has enough kernel
//! workers for all quotas together. Operations that exceed a quota wait here, in order. So a directory that
//! blocks delays only its own operations of the same class: a frozen one can still be read.
//!
//! Invariant: a file is closed only after all operations on it have ended, because the next open reuses its
//! descriptor number.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::bounds::{DIRECTORY_READS_MAX, DIRECTORY_WRITES_MAX, WORKERS_PER_DIRECTORY};
use crate::io::{Buffer, Completion, FileId, Op, OpId, OpenMode, Outcome};

/// A file operation that was submitted to the driver.
pub enum Request {
    Op(Op),
    /// A vectored write to a buffered file.
    Gathered {
        file: FileId,
        offset: u64,
        parts: Vec<Bytes>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Read,
    /// Writes have their own class, so that journal commits do not queue behind the creation of thousands of
    /// partitions.
    Write,
    /// Metadata changes (create, rename, unlink, allocate, truncate) and syncs.
    Change,
    /// Closes have their own class, so that readers of a frozen directory can still close files.
    Close,
}

/// The operations in flight that a log directory allows, indexed by `Class`.
const QUOTAS: [usize; 4] =
    [DIRECTORY_READS_MAX, DIRECTORY_WRITES_MAX, WORKERS_PER_DIRECTORY, WORKERS_PER_DIRECTORY];

struct Directory {
    path: PathBuf,
    /// The queues, indexed by `Class`.
    queues: [Queue; 4],
}

struct Queue {
    free: usize,
    waiting: VecDeque<Ready>,
}

impl Directory {
    fn new(path: PathBuf, quotas: [usize; 4]) -> Directory {
        let queues = quotas.map(|free| Queue { free, waiting: VecDeque::new() });
        Directory { path, queues }
    }
}

#[derive(Clone, Copy, Default)]
struct OpenFile {
    directory: usize,
    is_buffered: bool,
    /// A write has ended.
    is_written: bool,
    /// Operations that were submitted and have not ended.
    users: u32,
    /// The pending close, which waits for the file's other operations.
    close: Option<OpId>,
}

/// An operation that was submitted and has not ended.
#[derive(Clone, Copy)]
struct Ticket {
    directory: usize,
    class: Class,
    file: Option<FileId>,
    /// The file goes through the page cache.
    is_buffered: bool,
}

/// An operation that is within its quota, and may start.
pub struct Ready {
    pub id: OpId,
    pub request: Request,
    pub directory: usize,
    pub class: Class,
    /// The file uses the page cache, or is to be opened without O_DIRECT.
    pub is_buffered: bool,
    /// The file is in a log directory, and the driver has more than one.
    pub has_neighbours: bool,
    /// It is a direct write, and the descriptor may not have its lock yet (`write_lock`).
    pub needs_lock: bool,
}

impl Ready {
    /// Ends the operation. A read hands its buffer back.
    pub fn complete(self, result: io::Result<Outcome>) -> Completion {
        let buffer = match self.request {
            Request::Op(Op::Read { buf, .. }) => Buffer::Aligned(buf),
            _ => Buffer::None,
        };
        Completion { id: self.id, result, buffer }
    }
}

/// The quotas and queues of one driver's file operations, by log directory.
pub(super) struct Isolation {
    /// The log directories. The first entry stands for all other paths, and has no quotas.
    directories: Vec<Directory>,
    /// See [`Capabilities::buffered_dirs`](crate::io::Capabilities::buffered_dirs).
    buffered_dirs: Vec<PathBuf>,
    /// The open files, indexed by descriptor.
    files: Vec<OpenFile>,
    /// The unfinished operations, by the index of their id.
    tickets: Vec<Option<Ticket>>,
    ready: VecDeque<Ready>,
}

const ELSEWHERE: usize = 0;

fn at<T: Default>(all: &mut Vec<T>, index: usize) -> &mut T {
    if all.len() <= index {
        all.resize_with(index + 1, T::default);
    }
    &mut all[index]
}

impl Isolation {
    pub fn new(buffered_dirs: Vec<PathBuf>) -> Isolation {
        Isolation {
            directories: vec![Directory::new(PathBuf::new(), [usize::MAX; 4])],
            buffered_dirs,
            files: Vec::new(),
            tickets: Vec::new(),
            ready: VecDeque::new(),
        }
    }

    /// Gives a directory quotas of its own. Returns how many kernel workers a ring needs from now on.
    pub fn add(&mut self, path: &Path) -> usize {
        self.directories.push(Directory::new(path.to_path_buf(), QUOTAS));
        (self.directories.len() - 1) * QUOTAS.iter().sum::<usize>() + WORKERS_PER_DIRECTORY
    }

    /// Whether O_DIRECT may be used for files at this path.
    fn is_direct(&self, path: &Path) -> bool {
        !self.buffered_dirs.iter().any(|dir| path.starts_with(dir))
    }

    /// The index of the log directory that contains `path`. The longest match wins, because one may be
    /// mounted below another.
    pub fn directory_of(&self, path: &Path) -> usize {
        let holding = self.directories.iter().enumerate().filter(|(_, dir)| path.starts_with(&dir.path));
        holding.max_by_key(|(_, dir)| dir.path.as_os_str().len()).map_or(ELSEWHERE, |(index, _)| index)
    }

    /// The log directory of each unfinished operation; None for other paths.
    pub fn unfinished(&self) -> impl Iterator<Item = Option<&Path>> {
        let directories = self.tickets.iter().flatten().map(|ticket| ticket.directory);
        directories.map(|index| (index != ELSEWHERE).then(|| self.directories[index].path.as_path()))
    }

    fn file(&mut self, file: FileId) -> &mut OpenFile {
        at(&mut self.files, usize::try_from(file.0).unwrap_or_default())
    }

    /// Queues an operation on a file or path; [`next_ready`](Self::next_ready) returns it once its quota
    /// allows. A socket operation is returned to the caller.
    pub fn submit(&mut self, id: OpId, op: Op) -> Option<Op> {
        let ticket = match &op {
            Op::Accept { .. }
            | Op::Connect { .. }
            | Op::Recv { .. }
            | Op::Send { .. }
            | Op::CloseSocket { .. } => {
                return Some(op);
            }
            Op::CloseFile { file } => {
                self.file(*file).close = Some(id);
                self.close_if_unused(*file);
                return None;
            }
            Op::Open { path, mode } => {
                let is_direct =
                    matches!(mode, OpenMode::Direct | OpenMode::DirectCreate) && self.is_direct(path);
                let class = if mode.creates() { Class::Change } else { Class::Read };
                Ticket { is_buffered: !is_direct, ..self.on_path(path, class) }
            }
            Op::Read { file, .. } => self.on_file(*file, Class::Read),
            Op::Write { file, .. } | Op::WriteBoth { file, .. } => self.on_file(*file, Class::Write),
            Op::Sync { file }
            | Op::WriteBack { file, .. }
            | Op::Allocate { file, .. }
            | Op::Truncate { file, .. } => self.on_file(*file, Class::Change),
            Op::Rename { from: path, .. }
            | Op::Unlink { path }
            | Op::MakeDir { path }
            | Op::RemoveDir { path }
            | Op::SyncDir { path } => self.on_path(path, Class::Change),
        };
        self.enqueue(id, Request::Op(op), ticket);
        None
    }

    /// Queues a vectored write to a buffered file.
    pub fn submit_gathered(&mut self, id: OpId, file: FileId, offset: u64, parts: Vec<Bytes>) {
        let ticket = self.on_file(file, Class::Write);
        self.enqueue(id, Request::Gathered { file, offset, parts }, ticket);
    }

    fn on_path(&self, path: &Path, class: Class) -> Ticket {
        Ticket { directory: self.directory_of(path), class, file: None, is_buffered: false }
    }

    fn on_file(&mut self, file: FileId, class: Class) -> Ticket {
        let open = self.file(file);
        open.users += 1;
        Ticket { directory: open.directory, class, file: Some(file), is_buffered: open.is_buffered }
    }

    fn enqueue(&mut self, id: OpId, request: Request, ticket: Ticket) {
        *at(&mut self.tickets, id.index()) = Some(ticket);
        let Ticket { directory, class, file, is_buffered } = ticket;
        let needs_lock =
            class == Class::Write && !is_buffered && file.is_some_and(|file| !self.file(file).is_written);
        let has_neighbours = directory != ELSEWHERE && self.directories.len() > 2;
        let ready = Ready { id, request, directory, class, is_buffered, has_neighbours, needs_lock };
        let queue = &mut self.directories[directory].queues[class as usize];
        if queue.free == 0 {
            queue.waiting.push_back(ready);
        } else {
            queue.free -= 1;
            self.ready.push_back(ready);
        }
    }

    fn close_if_unused(&mut self, file: FileId) {
        let open = self.file(file);
        let OpenFile { directory, users: 0, close: Some(id), .. } = *open else { return };
        *open = OpenFile::default();
        let ticket = Ticket { directory, class: Class::Close, file: None, is_buffered: false };
        self.enqueue(id, Request::Op(Op::CloseFile { file }), ticket);
    }

    /// Releases the quota of a completed operation, which may make queued ones ready.
    pub fn finish(&mut self, completion: &Completion) {
        let Some(ticket) = self.tickets.get_mut(completion.id.index()).and_then(Option::take) else { return };
        let Ticket { directory, class, file, is_buffered } = ticket;
        let queue = &mut self.directories[directory].queues[class as usize];
        match queue.waiting.pop_front() {
            Some(next) => self.ready.push_back(next),
            None => queue.free += 1,
        }
        if let Ok(Outcome::File(opened)) = completion.result {
            debug_assert!(self.file(opened).users == 0, "a descriptor is reused while operations use it");
            *self.file(opened) = OpenFile { directory, is_buffered, ..OpenFile::default() };
        }
        if let Some(file) = file {
            let open = self.file(file);
            open.users -= 1;
            open.is_written |= class == Class::Write;
            self.close_if_unused(file);
        }
    }

    pub fn next_ready(&mut self) -> Option<Ready> {
        self.ready.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_directories() -> Isolation {
        let mut isolation = Isolation::new(Vec::new());
        isolation.add(Path::new("/data"));
        isolation.add(Path::new("/data/other"));
        isolation
    }

    /// Submits an operation. Returns whether it starts at once.
    fn starts(isolation: &mut Isolation, index: usize, op: Op) -> bool {
        assert!(isolation.submit(OpId(index as u64), op).is_none());
        isolation.next_ready().is_some()
    }

    /// Completes an operation. Returns the index of the one that becomes ready.
    fn end(isolation: &mut Isolation, index: usize, outcome: Outcome) -> Option<usize> {
        isolation.finish(&Completion { id: OpId(index as u64), result: Ok(outcome), buffer: Buffer::None });
        isolation.next_ready().map(|ready| ready.id.index())
    }

    #[test]
    fn a_directory_at_its_quota_delays_only_its_own_metadata_changes() {
        let mut isolation = two_directories();
        let make = |path: &str| Op::MakeDir { path: path.into() };
        let quota = WORKERS_PER_DIRECTORY;
        assert!((0..quota).all(|index| starts(&mut isolation, index, make("/data/t-0"))));
        assert!(!starts(&mut isolation, quota, make("/data/t-1")));
        assert!(starts(&mut isolation, quota + 1, make("/data/other/t-2")));
        let open = Op::Open { path: "/data/t-0/0.log".into(), mode: OpenMode::Direct };
        assert!(starts(&mut isolation, quota + 2, open));
        assert_eq!(end(&mut isolation, quota + 1, Outcome::Done), None);
        assert_eq!(end(&mut isolation, 0, Outcome::Done), Some(quota));
    }

    #[test]
    fn a_write_is_flagged_as_buffered_and_as_being_in_one_of_several_directories() {
        let (mut isolation, file) = (two_directories(), FileId(7));
        assert!(starts(&mut isolation, 0, Op::Open { path: "/data/a".into(), mode: OpenMode::WriteBehind }));
        end(&mut isolation, 0, Outcome::File(file));
        isolation.submit_gathered(OpId(1), file, 0, vec![Bytes::from_static(b"commit")]);
        assert!(matches!(
            isolation.next_ready(),
            Some(Ready { is_buffered: true, has_neighbours: true, .. })
        ));
    }

    #[test]
    fn a_file_is_closed_after_the_operations_on_it() {
        let (mut isolation, file) = (two_directories(), FileId(7));
        assert!(starts(&mut isolation, 0, Op::Open { path: "/data/a".into(), mode: OpenMode::WriteBehind }));
        end(&mut isolation, 0, Outcome::File(file));
        assert!(starts(&mut isolation, 1, Op::Sync { file }));
        assert!(starts(&mut isolation, 2, Op::Truncate { file, len: 0 }));
        assert!(!starts(&mut isolation, 3, Op::CloseFile { file }));
        assert_eq!(end(&mut isolation, 2, Outcome::Done), None);
        assert_eq!(end(&mut isolation, 1, Outcome::Done), Some(3));
    }
}
