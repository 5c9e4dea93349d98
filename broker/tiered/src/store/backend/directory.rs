//! A directory as the store: each object is a file, as with the plugin's `FileSystemStorage`.
//!
//! A file is written under a temporary name, synced, renamed, and then its directories are synced. The root is never
//! created: if it is missing, its disk is probably not mounted. This does not use the file store of `object_store`, which
//! creates the root, and whose temporary files cannot be found after a crash.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::buffers::Buffers;
use super::thread::{Failure, Lane};
use super::{Lanes, bounds, check_listed, check_size, mounts, total_bytes};
use crate::store::{Request, Store, Upload};

/// Ends the name of a file that is being written. Deleting an object also deletes this file, which a crash may leave.
const PARTIAL: &str = ".partial";

/// Objects have records, so other users must not read them. The umask may restrict them further.
const DIRECTORY_MODE: u32 = 0o750;
const FILE_MODE: u32 = 0o640;

/// The plugin fails in the same way, and would not find the objects under any other name.
const NAME_TOO_LONG: &str = "a name is too long for the file system. Most allow 232 bytes for the topic's name and the \
    part of rsm.config.key.prefix after its last slash. Use a shorter topic name, or an S3 store";

pub(super) struct Directory {
    root: Arc<Root>,
    lanes: Lanes,
    buffers: Arc<Buffers>,
}

impl Directory {
    pub(super) fn new(root: &Path) -> Directory {
        let lanes = Lanes::new(&format!("the directory {}", root.display()), bounds::REQUEST_TIMEOUT);
        Directory { root: Arc::new(Root(root.to_owned())), lanes, buffers: Arc::default() }
    }

    fn read(&self, key: &str, range: Option<Range<u64>>, bytes_max: u64) -> Request<Bytes> {
        let (root, owned, lane) = (Arc::clone(&self.root), key.to_owned(), &self.lanes.reads);
        let buffers = Arc::clone(&self.buffers);
        lane.request(
            format!("read {key}"),
            bytes_max,
            lane.blocking(move || root.read(&owned, range, bytes_max, &buffers)),
        )
    }
}

impl Store for Directory {
    fn get(&self, key: &str, bytes_max: usize) -> Request<Bytes> {
        self.read(key, None, bytes_max as u64)
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Request<Bytes> {
        let bytes = range.end.saturating_sub(range.start);
        self.read(key, Some(range), bytes)
    }

    fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()> {
        let (root, owned, lane) = (Arc::clone(&self.root), key.to_owned(), &self.lanes.writes);
        let (bytes, writes) = (total_bytes(&content), Arc::clone(lane));
        lane.request(format!("write {key}"), bytes, async move {
            let upload = FileUpload::start(root, owned, writes).await?;
            upload.commit(content).await
        })
    }

    fn start_upload(&self, key: &str) -> Request<Box<dyn Upload>> {
        let (root, owned, lane) = (Arc::clone(&self.root), key.to_owned(), &self.lanes.writes);
        let writes = Arc::clone(lane);
        lane.request(format!("write {key}"), 0, async move {
            Ok(Box::new(FileUpload::start(root, owned, writes).await?) as Box<dyn Upload>)
        })
    }

    fn delete(&self, key: &str) -> Request<()> {
        let (root, owned, lane) = (Arc::clone(&self.root), key.to_owned(), &self.lanes.writes);
        lane.request(format!("delete {key}"), 0, lane.blocking(move || root.delete(&owned)))
    }

    /// Each directory is a request with its own deadline, because a large store on a network file system takes minutes.
    fn list(&self, prefix: &str) -> Request<Vec<(String, u64)>> {
        let (root, lane, prefix) = (Arc::clone(&self.root), Arc::clone(&self.lanes.reads), prefix.to_owned());
        Box::pin(async move {
            let mut listing = Listing { prefix, keys: Vec::new(), directories: vec![String::new()] };
            while let Some(directory) = listing.directories.pop() {
                let (root, what) = (Arc::clone(&root), format!("list {directory}*"));
                listing =
                    lane.request(what, 0, lane.blocking(move || root.list(&directory, listing))).await?;
            }
            listing.keys.sort_unstable();
            Ok(listing.keys)
        })
    }

    fn is_blank(&self) -> Request<bool> {
        let (root, lane) = (Arc::clone(&self.root), &self.lanes.writes);
        lane.request("list *".to_owned(), 0, lane.blocking(move || root.is_blank()))
    }

    fn offload(&self, work: Box<dyn FnOnce() + Send>) -> Request<()> {
        self.lanes.offload(work)
    }
}

const KEY_RULE: &str = "a key must not start with a slash, nor have two slashes in a row, a part . or .., or a control character";

/// Refuses a key that would leave the directory, or be listed under another name.
pub(super) fn check_key(key: &str) -> Result<(), Failure> {
    let is_valid =
        |part: &str| !matches!(part, "" | "." | "..") && !part.contains(|c: char| c.is_ascii_control());
    if key.split('/').all(is_valid) { Ok(()) } else { Err(Failure::Other(KEY_RULE.to_owned())) }
}

struct Listing {
    prefix: String,
    keys: Vec<(String, u64)>,
    /// Those that are still to be read.
    directories: Vec<String>,
}

/// The root directory. Its methods block.
struct Root(PathBuf);

impl Root {
    fn check(&self) -> Result<(), Failure> {
        let why = match fs::metadata(&self.0) {
            Ok(metadata) if metadata.is_dir() => return Ok(()),
            Ok(_) => "it is not a directory".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Failure::Other(format!(
            "the directory is not available: {why}. Mount or create it, or correct rsm.config.storage.root"
        )))
    }

    fn path(&self, key: &str) -> Result<PathBuf, Failure> {
        check_key(key)?;
        self.check()?;
        Ok(self.0.join(key))
    }

    /// None for a missing file, unless the root has gone with it. No file has a name that is too long.
    fn found<T>(&self, result: io::Result<T>) -> Result<Option<T>, Failure> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidFilename) => {
                self.check().map(|()| None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The directories between the root and `path`, innermost first.
    fn parents<'a>(&self, path: &'a Path) -> Vec<&'a Path> {
        path.ancestors().skip(1).take_while(|parent| *parent != self.0).collect()
    }

    fn read(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        bytes_max: u64,
        buffers: &Arc<Buffers>,
    ) -> Result<Bytes, Failure> {
        let mut file = self.found(File::open(self.path(key)?))?.ok_or(Failure::NotFound)?;
        let size = file.metadata()?.len();
        let range = range.unwrap_or(0..size);
        let bytes = check_size(&range, size, bytes_max)?;
        file.seek(SeekFrom::Start(range.start))?;
        let mut content = buffers.take(bytes);
        if file.take(bytes as u64).read_to_end(&mut content)? != bytes {
            return Err(Failure::Other("the file was truncated during the read".to_owned()));
        }
        Ok(buffers.share(content))
    }

    fn check_mounted(&self) -> Result<(), Failure> {
        let Some(point) = mounts::missing_above(&self.0) else { return Ok(()) };
        Err(Failure::Other(format!(
            "{} is not mounted. Mount it, or remove it from /etc/fstab",
            point.display()
        )))
    }

    fn is_blank(&self) -> Result<bool, Failure> {
        self.check()?;
        Ok(fs::read_dir(&self.0)?.next().is_none())
    }

    fn create(&self, path: &Path) -> Result<File, Failure> {
        self.check_mounted()?;
        let create = || {
            for parent in self.parents(path).into_iter().rev() {
                match DirBuilder::new().mode(DIRECTORY_MODE).create(parent) {
                    Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                    _ => {}
                }
            }
            File::options().write(true).create(true).truncate(true).mode(FILE_MODE).open(partial(path))
        };
        for _ in 0..bounds::CREATE_ATTEMPTS {
            let created = create();
            if created.as_ref().is_err_and(|error| error.kind() == ErrorKind::InvalidFilename) {
                return Err(Failure::Other(NAME_TOO_LONG.to_owned()));
            }
            if let Some(file) = self.found(created)? {
                return Ok(file);
            }
        }
        Err(Failure::Other("its directory cannot be created, or is removed again and again".to_owned()))
    }

    fn delete(&self, key: &str) -> Result<(), Failure> {
        let path = self.path(key)?;
        self.check_mounted()?;
        self.found(fs::remove_file(partial(&path)))?;
        self.found(fs::remove_file(&path))?;
        if let Some(parent) = path.parent() {
            self.found(sync_directory(parent))?;
        }
        self.prune(&path);
        Ok(())
    }

    /// Removes the empty directories above `path`. The kernel refuses to remove any other.
    fn prune(&self, path: &Path) {
        for parent in self.parents(path) {
            if fs::remove_dir(parent).is_err_and(|error| error.kind() != ErrorKind::NotFound) {
                break;
            }
        }
    }

    fn list(&self, directory: &str, mut listing: Listing) -> Result<Listing, Failure> {
        self.check()?;
        let Listing { prefix, keys, directories } = &mut listing;
        for entry in self.found(fs::read_dir(self.0.join(directory)))?.into_iter().flatten() {
            let entry = entry?;
            let Some(key) = entry.file_name().to_str().map(|name| format!("{directory}{name}")) else {
                continue;
            };
            let has_prefix = key.starts_with(prefix.as_str());
            // The root of a file system has `lost+found`, which only the superuser may read.
            if key == "lost+found" || !(has_prefix || prefix.starts_with(&format!("{key}/"))) {
                continue;
            }
            match self.found(fs::metadata(entry.path()))? {
                Some(metadata) if metadata.is_dir() => directories.push(key + "/"),
                Some(metadata) if has_prefix && !key.ends_with(PARTIAL) => keys.push((key, metadata.len())),
                _ => {}
            }
            check_listed(keys.len())?;
        }
        Ok(listing)
    }
}

fn partial(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(PARTIAL);
    name.into()
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// A file under its temporary name.
struct Draft {
    root: Arc<Root>,
    path: PathBuf,
    file: File,
    /// Set when the file has its name, or must never get it.
    is_over: AtomicBool,
    /// A sync reports an error only once, so it must be remembered.
    has_failed: AtomicBool,
}

impl Draft {
    /// Syncs each part, so that dirty pages do not pile up and then stall other writes to the disk.
    fn write(&self, mut position: u64, content: &[Bytes]) -> Result<(), Failure> {
        let mut write = || {
            for piece in content {
                self.file.write_all_at(piece, position)?;
                position += piece.len() as u64;
            }
            self.file.sync_data()
        };
        Ok(write().inspect_err(|_| self.has_failed.store(true, Ordering::SeqCst))?)
    }

    fn commit(&self) -> Result<(), Failure> {
        if self.has_failed.load(Ordering::SeqCst) || self.is_over.load(Ordering::SeqCst) {
            return Err(Failure::Other("the upload has failed or was cancelled".to_owned()));
        }
        self.root.check()?;
        fs::rename(partial(&self.path), &self.path)?;
        self.is_over.store(true, Ordering::SeqCst);
        // All of them, because another write may have created one and not synced it yet.
        self.root.parents(&self.path).into_iter().try_for_each(sync_directory)?;
        Ok(sync_directory(&self.root.0)?)
    }
}

struct FileUpload {
    draft: Arc<Draft>,
    key: String,
    lane: Arc<Lane>,
    position: u64,
}

impl FileUpload {
    async fn start(root: Arc<Root>, key: String, lane: Arc<Lane>) -> Result<FileUpload, Failure> {
        let writes = Arc::clone(&lane);
        let start = move || {
            let path = root.path(&key)?;
            let file = root.create(&path)?;
            let draft = Draft { root, path, file, is_over: false.into(), has_failed: false.into() };
            Ok(FileUpload { draft: Arc::new(draft), key, lane, position: 0 })
        };
        writes.blocking(start).await
    }

    async fn commit(self, rest: Vec<Bytes>) -> Result<(), Failure> {
        let (draft, position) = (Arc::clone(&self.draft), self.position);
        self.lane.blocking(move || draft.write(position, &rest).and_then(|()| draft.commit())).await
    }
}

impl Upload for FileUpload {
    fn put_part(&mut self, content: Vec<Bytes>) -> Request<()> {
        let (draft, position, bytes) = (Arc::clone(&self.draft), self.position, total_bytes(&content));
        self.position += bytes;
        let write = self.lane.blocking(move || draft.write(position, &content));
        self.lane.request(format!("write {}", self.key), bytes, write)
    }

    fn finish(self: Box<Self>) -> Request<()> {
        Arc::clone(&self.lane).request(format!("write {}", self.key), 0, self.commit(Vec::new()))
    }
}

impl Drop for FileUpload {
    fn drop(&mut self) {
        if self.draft.is_over.swap(true, Ordering::SeqCst) {
            return;
        }
        let draft = Arc::clone(&self.draft);
        self.lane.detach(self.lane.blocking(move || {
            fs::remove_file(partial(&draft.path))?;
            draft.root.prune(&draft.path);
            Ok(())
        }));
    }
}
