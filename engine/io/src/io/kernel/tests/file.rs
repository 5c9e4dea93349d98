//! Tests of file and directory operations.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;

use super::{Backend, KernelDriver, complete, driver, reactor, report_skipped};
use crate::bounds::{DIRECTORY_READS_MAX, DIRECTORY_WRITES_MAX, GATHERED_PARTS_MAX, WRITE_YIELDS_MAX};
use crate::io::{AlignedBuf, Driver, DriverChoice, Op, OpId, OpenMode, Outcome, PAGE_BYTES};
use crate::reactor::Io;

const WRITES: u64 = 2 * DIRECTORY_WRITES_MAX as u64;

on_both_drivers!(
    written_data_can_be_read_back,
    a_directory_that_rejects_direct_writes_of_one_page_uses_the_page_cache,
    the_cpu_is_yielded_a_few_times_to_a_buffered_write_in_flight,
    files_and_directories_can_be_created_renamed_and_removed,
    all_operations_complete_when_the_submission_queue_overflows,
    a_vectored_write_accepts_more_buffers_than_iov_max,
    a_durable_write_of_two_parts_lands_beyond_4_gib,
    a_file_is_closed_only_after_its_operations,
    a_dropped_driver_leaves_no_file_open,
    a_read_leaves_the_access_time_alone,
    blocked_opens_delay_neither_other_directories_nor_writes_in_the_same_one,
);

fn pages(fill: u8, count: usize) -> Bytes {
    let mut buf = AlignedBuf::zeroed(count * PAGE_BYTES);
    buf.fill(fill);
    buf.freeze()
}

fn a_read_leaves_the_access_time_alone<B: Backend>() {
    let (dir, io) = (tempfile::tempdir().unwrap(), reactor::<B>());
    let path = dir.path().join("a");
    std::fs::write(&path, pages(1, 1)).unwrap();
    let long_ago = std::time::UNIX_EPOCH;
    std::fs::File::open(&path).unwrap().set_times(std::fs::FileTimes::new().set_accessed(long_ago)).unwrap();
    let work = async {
        for mode in [OpenMode::Buffered, OpenMode::Direct] {
            let file = io.open(&path, mode).await.unwrap();
            let (count, _) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, 0).await;
            assert_eq!(count.unwrap(), PAGE_BYTES);
        }
    };
    io.block_on(work).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().accessed().unwrap(), long_ago);
}

fn the_cpu_is_yielded_a_few_times_to_a_buffered_write_in_flight<B: Backend>() {
    let (dir, driver) = (tempfile::tempdir().unwrap(), driver::<B>());
    driver.submit(OpId(0), Op::Open { path: dir.path().join("a"), mode: OpenMode::BufferedCreate });
    assert!(!driver.yield_to_write());
    let Ok(Outcome::File(file)) = complete(&driver, 1).remove(0).result else { panic!("not opened") };
    driver.submit_gathered(OpId(1), file, 0, vec![pages(1, 1)]);
    assert!((0..WRITE_YIELDS_MAX).all(|_| driver.yield_to_write()) && !driver.yield_to_write());
    complete(&driver, 1);
    driver.submit_gathered(OpId(2), file, 0, vec![pages(2, 1)]);
    complete(&driver, 1);
    assert!(!driver.yield_to_write(), "the write has ended");
    driver.submit(OpId(3), Op::CloseFile { file });
    complete(&driver, 1);
}

fn written_data_can_be_read_back<B: Backend>() {
    let dir = tempfile::tempdir().unwrap();
    let io = reactor::<B>();
    let path = dir.path().join("a");
    let work = async {
        let file = io.open(&path, OpenMode::DirectCreate).await.unwrap();
        file.allocate(0, 1 << 20, false).await.unwrap();
        assert_eq!(file.len().unwrap(), 0, "allocation without extending leaves the size");
        file.write_at(pages(1, 2), 0, true).await.unwrap();
        file.write_at(pages(2, 1), PAGE_BYTES as u64, false).await.unwrap();
        file.sync().await.unwrap();
        let (read, buf) = file.read_at(AlignedBuf::zeroed(4 * PAGE_BYTES), 4 * PAGE_BYTES, 0).await;
        assert_eq!(read.unwrap(), 2 * PAGE_BYTES, "the end of the file ends the read");
        assert!(buf[..PAGE_BYTES].iter().all(|byte| *byte == 1));
        assert!(buf[PAGE_BYTES..2 * PAGE_BYTES].iter().all(|byte| *byte == 2));
        file.allocate(0, 3 * PAGE_BYTES as u64, true).await.unwrap();
        assert_eq!(file.len().unwrap(), 3 * PAGE_BYTES as u64);
        file.truncate(PAGE_BYTES as u64 + 100).await.unwrap();
        assert_eq!(file.len().unwrap(), PAGE_BYTES as u64 + 100);
        let (read, buf) = file.read_at(AlignedBuf::zeroed(2 * PAGE_BYTES), 2 * PAGE_BYTES, 0).await;
        assert_eq!(read.unwrap(), PAGE_BYTES + 100);
        assert!(buf[PAGE_BYTES..PAGE_BYTES + 100].iter().all(|byte| *byte == 2));
    };
    io.block_on(work).unwrap();
}

/// A disk with 16 KiB logical blocks rejects every direct write of a single page.
fn a_directory_that_rejects_direct_writes_of_one_page_uses_the_page_cache<B: Backend>() {
    let dir = tempfile::tempdir().unwrap();
    let (coarse, fine) = (dir.path().join("coarse"), dir.path().join("fine"));
    let mut capabilities = DriverChoice::Auto.select().unwrap().probe(&[dir.path()]);
    if let Some(note) = capabilities.notes.iter().find(|note| note.starts_with("The file system")) {
        return report_skipped(note);
    }
    capabilities.buffered_dirs.push(coarse.clone());
    let io = Io::new(Rc::new(KernelDriver::<B>::new(&capabilities).unwrap()));
    let is_direct = async |dir| {
        let file = io.open(std::path::Path::join(dir, "a"), OpenMode::DirectCreate).await.unwrap();
        let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", file.id().0)).unwrap();
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap().trim();
        i32::from_str_radix(flags, 8).unwrap() & nix::libc::O_DIRECT != 0
    };
    let work = async {
        io.make_dir(&coarse).await.unwrap();
        io.make_dir(&fine).await.unwrap();
        (is_direct(&coarse).await, is_direct(&fine).await)
    };
    assert_eq!(io.block_on(work).unwrap(), (false, true));
}

fn files_and_directories_can_be_created_renamed_and_removed<B: Backend>() {
    let dir = tempfile::tempdir().unwrap();
    let io = reactor::<B>();
    let sub = dir.path().join("sub");
    let work = async {
        io.make_dir(&sub).await.unwrap();
        assert_eq!(io.make_dir(&sub).await.unwrap_err().kind(), ErrorKind::AlreadyExists);
        let file = io.open(sub.join("small"), OpenMode::BufferedCreate).await.unwrap();
        file.write_at(Bytes::from_static(b"hello"), 0, true).await.unwrap();
        drop(file);
        io.rename(sub.join("small"), sub.join("kept")).await.unwrap();
        io.sync_dir(&sub).await.unwrap();
        let listed = io.driver().list_dir(&sub).unwrap();
        assert_eq!(
            listed.iter().map(|entry| (entry.name.as_str(), entry.len)).collect::<Vec<_>>(),
            [("kept", 5)]
        );
        let file = io.open(sub.join("kept"), OpenMode::Buffered).await.unwrap();
        let (read, buf) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, 0).await;
        assert_eq!(&buf[..read.unwrap()], b"hello");
        assert!(io.remove_dir(&sub).await.is_err(), "it is not empty");
        io.unlink(sub.join("kept")).await.unwrap();
        io.remove_dir(&sub).await.unwrap();
        let missing = io.open(sub.join("kept"), OpenMode::Direct).await;
        assert_eq!(missing.err().unwrap().kind(), ErrorKind::NotFound);
        assert_eq!(io.sync_dir(&sub).await.unwrap_err().kind(), ErrorKind::NotFound);
        let zero = io.unlink("a\0b").await;
        assert_eq!(zero.unwrap_err().kind(), ErrorKind::InvalidInput);
    };
    io.block_on(work).unwrap();
}

fn all_operations_complete_when_the_submission_queue_overflows<B: Backend>() {
    let dir = tempfile::tempdir().unwrap();
    let io = reactor::<B>();
    let path = dir.path().join("wide");
    io.block_on(async {
        let file = io.open(&path, OpenMode::DirectCreate).await.unwrap();
        file.write_at(pages(9, 1), 0, false).await.unwrap();
        let done = Rc::new(RefCell::new(0));
        let tasks: Vec<_> = (0..5000)
            .map(|_| {
                let (file, done) = (file.clone(), Rc::clone(&done));
                io.spawn("read", async move {
                    let (read, buf) = file.read_at(AlignedBuf::zeroed(PAGE_BYTES), PAGE_BYTES, 0).await;
                    assert_eq!((read.unwrap(), buf[PAGE_BYTES - 1]), (PAGE_BYTES, 9));
                    *done.borrow_mut() += 1;
                })
            })
            .collect();
        for task in tasks {
            task.await;
        }
        assert_eq!(*done.borrow(), 5000);
    })
    .unwrap();
}

fn a_vectored_write_accepts_more_buffers_than_iov_max<B: Backend>() {
    let dir = tempfile::tempdir().unwrap();
    let (io, path) = (reactor::<B>(), dir.path().join("gathered"));
    let parts: Vec<Bytes> = (0..3 * GATHERED_PARTS_MAX).map(|part| part.to_string().into()).collect();
    let work = async {
        let file = io.open(&path, OpenMode::BufferedCreate).await.unwrap();
        file.write_gathered(&parts, 0).await.unwrap();
        file.write_back(0, PAGE_BYTES as u64).await.unwrap();
    };
    io.block_on(work).unwrap();
    assert!(std::fs::read(&path).unwrap() == parts.concat());
}

fn a_durable_write_of_two_parts_lands_beyond_4_gib<B: Backend>() {
    const FAR: u64 = 5 << 30;
    let dir = tempfile::tempdir().unwrap();
    let io = reactor::<B>();
    let work = async {
        let file = io.open(dir.path().join("sparse"), OpenMode::DirectCreate).await.unwrap();
        file.write_both(pages(1, 1), pages(2, 1), FAR, true).await.unwrap();
        let (read, buf) = file.read_at(AlignedBuf::zeroed(2 * PAGE_BYTES), 2 * PAGE_BYTES, FAR).await;
        assert_eq!((read.unwrap(), buf[0], buf[PAGE_BYTES]), (2 * PAGE_BYTES, 1, 2));
    };
    io.block_on(work).unwrap();
}

/// Submits more writes than a directory's quota allows in flight, directly followed by the close. Returns the
/// close's id.
fn write_and_close(driver: &impl Driver, path: &Path) -> OpId {
    driver.submit(OpId(0), Op::Open { path: path.into(), mode: OpenMode::BufferedCreate });
    let Ok(Outcome::File(file)) = complete(driver, 1).remove(0).result else { panic!("not opened") };
    for offset in 0..WRITES {
        driver.submit(OpId(offset), Op::Write { file, offset, data: "x".into(), durable: false });
    }
    driver.submit(OpId(WRITES), Op::CloseFile { file });
    OpId(WRITES)
}

fn a_file_is_closed_only_after_its_operations<B: Backend>() {
    let dir = tempfile::tempdir().unwrap();
    let driver = driver::<B>();
    driver.isolate(&[dir.path().into()]);
    let close = write_and_close(&driver, &dir.path().join("a"));
    let done = complete(&driver, WRITES as usize + 1);
    assert!(done.iter().all(|completion| completion.result.is_ok()));
    assert_eq!(done.last().unwrap().id, close);
}

fn a_dropped_driver_leaves_no_file_open<B: Backend>() {
    let dir = tempfile::tempdir().unwrap();
    let (driver, path) = (driver::<B>(), dir.path().canonicalize().unwrap().join("a"));
    write_and_close(&driver, &path);
    driver.submit(OpId(WRITES + 1), Op::Open { path: path.clone(), mode: OpenMode::Buffered });
    drop(driver);
    let mut descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    assert!(!descriptors.any(|descriptor| descriptor.path().read_link().is_ok_and(|open| open == path)));
}

/// Opening a FIFO that has no writer blocks a thread, as a hung file system does.
fn blocked_opens_delay_neither_other_directories_nor_writes_in_the_same_one<B: Backend>() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [hung, healthy] = dirs.each_ref().map(|dir| dir.path().to_path_buf());
    let (driver, fifo) = (driver::<B>(), hung.join("fifo"));
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
    driver.isolate(&[hung.clone(), healthy.clone()]);
    let io = Io::new(Rc::new(driver));
    let open = |_| {
        let (opening, fifo) = (io.clone(), fifo.clone());
        io.spawn("open", async move { opening.open(fifo, OpenMode::Buffered).await.map(drop) })
    };
    let blocked: Vec<_> = (0..2 * DIRECTORY_READS_MAX).map(open).collect();
    let work = async {
        for dir in [&hung, &healthy] {
            let file = io.open(dir.join("a"), OpenMode::BufferedCreate).await.unwrap();
            file.write_at("commit".into(), 0, true).await.unwrap();
        }
        io.open(healthy.join("a"), OpenMode::Buffered).await.unwrap();
        let _writer = std::fs::File::options().read(true).write(true).open(&fifo).unwrap();
        for task in blocked {
            task.await.unwrap();
        }
    };
    io.block_on(work).unwrap();
}
