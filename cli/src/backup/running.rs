//! Requests a consistent cut from a running broker. [`thalweg_lifecycle::backup`] describes the protocol.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::lchown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Instant;

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::socket::{AddressFamily, Backlog, SockFlag, SockType, UnixAddr, bind, listen, socket};
use nix::sys::stat::{Mode, fchmod};
use nix::unistd::geteuid;
use thalweg_engine_core::format::names::check_topic_name;
use thalweg_engine_core::format::{meta_properties, topic_id};
use thalweg_lifecycle::backup::{Cut, PartitionCut, SOCKET_NAME};
use thalweg_metadata::{METADATA_TOPIC, MetadataImage};

use super::files::{self, Access, failed};
use super::lineage::Version;
use super::log_dir::LogDirs;
use super::read_only::is_read_only;
use super::segment_file::raise_open_files_limit;
use super::source::{Partition, Source};
use super::status::Status;
use super::{Result, batches};
use crate::bounds::{BACKUP_CONNECT_TIMEOUT, BACKUP_CUT_TIMEOUT, BACKUP_CUTS_MAX};
use crate::failure::Failure;

pub(super) fn read(dirs: &LogDirs) -> Result<Source> {
    raise_open_files_limit();
    let first = dirs.dirs.iter().find(|dir| !is_read_only(dir)).unwrap_or(&dirs.dirs[0]);
    let dir = File::open(first).map_err(failed("open", first))?;
    // Concurrent backups to different destinations use the socket one at a time. The broker may hold a lock on the directory
    // itself. On NFS, an exclusive lock needs a file that is open for writing.
    let identity = first.join(meta_properties::FILE_NAME);
    let turn = File::options().write(true).open(&identity).map_err(failed("open", &identity))?;
    turn.lock().map_err(failed("lock", &identity))?;
    let mut cuts = 0;
    loop {
        let broker = wait_for_broker(first, &dir)?;
        let cut = receive(&broker)?;
        cuts += 1;
        match open_all(cut, dirs).and_then(|source| confirm(&broker).map(|()| source)) {
            Ok(source) => return Ok(source),
            Err(failure) if cuts == BACKUP_CUTS_MAX => return Err(failure),
            // A partition has been deleted or moved since the cut was taken. Request a new cut.
            Err(_) => (),
        }
    }
}

fn wait_for_broker(path: &Path, dir: &File) -> Result<UnixStream> {
    let socket_path = path.join(SOCKET_NAME);
    let deadline = Instant::now() + BACKUP_CONNECT_TIMEOUT;
    let mut listener = listen_in(path, dir)?;
    let accepted = loop {
        // The broker unlinks the socket after it has connected, or if the socket was left by a tool that died.
        let is_named = socket_path.symlink_metadata().is_ok();
        if poll(&mut [PollFd::new(listener.as_fd(), PollFlags::POLLIN)], 100_u16).is_ok_and(|ready| ready > 0)
        {
            break listener
                .accept()
                .map(|(broker, _)| broker)
                .map_err(failed("accept a connection at", &socket_path));
        }
        if Instant::now() >= deadline {
            break Err(Status::Busy.because(format!(
                "{} is in use, but no broker has responded within {BACKUP_CONNECT_TIMEOUT:?}. If it is starting, try again later. \
                 Kafka and older versions of Thalweg must be stopped for a backup.",
                path.display()
            )));
        }
        if !is_named {
            listener = listen_in(path, dir)?;
        }
    };
    files::remove(&socket_path)?;
    accepted
}

/// Creates a socket that only the owner of the log directory's lock, which is the broker's user, can connect to.
fn listen_in(path: &Path, dir: &File) -> Result<UnixListener> {
    let (socket_path, temporary) =
        (path.join(SOCKET_NAME), path.join(SOCKET_NAME).with_added_extension("tmp"));
    let owner = Access::at(&path.join(super::log_dir::LOCK_NAME))?;
    files::remove(&temporary)?;
    let create = || -> io::Result<UnixListener> {
        let socket = socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
        fchmod(&socket, Mode::S_IRUSR | Mode::S_IWUSR)?;
        // A Unix socket address is limited to 107 bytes, and the path of a log directory may be longer.
        let address = format!("/proc/self/fd/{}/{SOCKET_NAME}.tmp", dir.as_raw_fd());
        bind(socket.as_raw_fd(), &UnixAddr::new(address.as_str())?)?;
        listen(&socket, Backlog::new(1)?)?;
        if geteuid().is_root() {
            lchown(&temporary, Some(owner.uid), Some(owner.gid))?;
        }
        Ok(socket.into())
    };
    let listener = create().map_err(failed("create", &socket_path))?;
    files::rename(&temporary, &socket_path)?;
    Ok(listener)
}

fn receive(broker: &UnixStream) -> Result<Cut> {
    let mut line = Vec::new();
    broker.set_read_timeout(Some(BACKUP_CUT_TIMEOUT)).map_err(lost)?;
    BufReader::new(broker).read_until(b'\n', &mut line).map_err(lost)?;
    if line.last() != Some(&b'\n') {
        return Err(lost(ErrorKind::UnexpectedEof.into()));
    }
    let response: std::result::Result<Cut, String> = serde_json::from_slice(&line).map_err(|error| {
        Failure::message(format!(
            "Failed to decode the broker's response: {error}. Use the tool of the broker's version."
        ))
    })?;
    response.map_err(|why| Status::Busy.because(format!("Failed to start the backup: {why}.")))
}

/// Opens the partitions that the cut's metadata log has. The broker may have been creating or removing their logs at the cut.
fn open_all(cut: Cut, dirs: &LogDirs) -> Result<Source> {
    let Cut { is_member, has_metadata, partitions, mut offline, lists_all_older, topic_defaults } = cut;
    if !offline.is_empty() && dirs.dirs.iter().any(|dir| is_read_only(dir)) {
        offline.push(
            "all of a read-only log directory while the broker runs. Stop it, and run the tool again"
                .to_owned(),
        );
    }
    offline.extend(dirs.offline.iter().cloned());
    let (log, mut cuts): (Vec<_>, Vec<_>) =
        partitions.into_iter().partition(|cut| cut.topic == METADATA_TOPIC);
    let mut partitions = log.into_iter().map(|cut| open(cut, dirs)).collect::<Result<Vec<_>>>()?;
    // A damaged metadata log is reported later, when it is copied.
    if let Ok(image) = batches::metadata(partitions.first(), &dirs.identity) {
        let deleted: HashSet<String> = image.pending_deletions.ids().map(topic_id::format).collect();
        cuts.retain(|cut| !deleted.contains(&cut.topic_id));
        if lists_all_older && offline.is_empty() {
            partitions.extend(being_created(&image, &cuts, Access::at(&dirs.dirs[0])?));
        }
    }
    for cut in cuts {
        partitions.push(open(cut, dirs)?);
    }
    Ok(Source {
        identity: dirs.identity.clone(),
        is_member,
        has_metadata,
        partitions,
        offline,
        log_dirs: dirs.dirs.clone(),
        version: Version::read(&dirs.dirs)?,
        topic_defaults,
        // The broker's start has settled that.
        keeps_deleted_topics: false,
    })
}

/// An empty log for each partition of `image` that is not among `cuts`.
fn being_created(image: &MetadataImage, cuts: &[PartitionCut], access: Access) -> Vec<Partition> {
    let present: HashSet<(&str, i32)> = cuts.iter().map(|cut| (cut.topic.as_str(), cut.partition)).collect();
    let all = image.topics().flat_map(|topic| topic.partition_ids().map(move |id| (topic.name.as_str(), id)));
    let missing = all.filter(|(name, id)| !present.contains(&(*name, id.index)));
    missing.map(|(name, id)| Partition::empty(name, id.index, id.topic, access)).collect()
}

fn open(cut: PartitionCut, dirs: &LogDirs) -> Result<Partition> {
    let name = cut.name();
    let found = dirs.dirs.iter().map(|dir| dir.join(&name)).find(|path| path.is_dir());
    match found.filter(|_| check_topic_name(&cut.topic).is_ok()) {
        Some(dir) => Partition::open(cut, &dir),
        None => Err(Failure::message(format!(
            "The broker's partition {name} is in none of the given log directories. Name all of its log.dirs."
        ))),
    }
}

/// Succeeds if the broker has kept the segments in place until now.
fn confirm(mut broker: &UnixStream) -> Result<()> {
    broker.write_all(b"\n").and_then(|()| broker.read_exact(&mut [0])).map_err(lost)
}

fn lost(error: io::Error) -> Failure {
    Status::Busy.because(format!("Lost the connection to the broker: {error}. Run the tool again."))
}
