//! Tests of links, leases, and files that have other links or readers.

use std::fs;
use std::io::Read;
use std::os::unix::fs::{MetadataExt, symlink};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::{Backend, driver, reactor, report_skipped};
use crate::io::kernel::file_call;
use crate::io::{AlignedBuf, Driver, OpenMode, PAGE_BYTES, has_direct_writer};

on_both_drivers!(
    a_symbolic_link_is_listed_as_its_target,
    recreating_a_file_does_not_affect_its_other_links_and_readers,
    an_open_that_breaks_the_lease_does_not_kill_the_process,
    a_file_shows_its_direct_writer_until_the_last_reference_has_gone,
    a_file_is_linked_until_its_last_name_is_removed,
);

fn a_file_is_linked_until_its_last_name_is_removed<B: Backend>() {
    let (dir, io) = (tempfile::tempdir().unwrap(), reactor::<B>());
    let [first, second, third] = ["a", "b", "c"].map(|name| dir.path().join(name));
    let file = io.block_on(io.open(&first, OpenMode::DirectCreate)).unwrap().unwrap();
    fs::hard_link(&first, &second).unwrap();
    fs::remove_file(first).unwrap();
    fs::rename(second, &third).unwrap();
    file.check_linked().unwrap();
    fs::remove_file(third).unwrap();
    assert!(file.check_linked().is_err());
}

/// The duplicate descriptor stands for a write in flight, which refers to the open file in the same way.
fn a_file_shows_its_direct_writer_until_the_last_reference_has_gone<B: Backend>() {
    let (dir, io) = (tempfile::tempdir().unwrap(), reactor::<B>());
    let (path, link) = (dir.path().join("a"), dir.path().join("b"));
    let write = async {
        let file = io.open(&path, OpenMode::DirectCreate).await.unwrap();
        assert!(!has_direct_writer(&path));
        file.write_at(AlignedBuf::zeroed(PAGE_BYTES).freeze(), 0, true).await.unwrap();
        file_call::borrowed(file.id()).try_clone().unwrap()
    };
    let in_flight = io.block_on(write).unwrap();
    io.shutdown();
    drop(io);
    assert!(has_direct_writer(&path));
    fs::hard_link(&path, &link).unwrap();
    assert!(!has_direct_writer(&link));
    fs::remove_file(link).unwrap();
    drop(in_flight);
    // A child process of another test may share the descriptor for a moment.
    let is_released = |_| {
        std::thread::sleep(std::time::Duration::from_millis(1));
        !has_direct_writer(&path)
    };
    assert!((0..30_000).any(is_released));
}

fn a_symbolic_link_is_listed_as_its_target<B: Backend>() {
    let (dir, driver) = (tempfile::tempdir().unwrap(), driver::<B>());
    fs::create_dir(dir.path().join("a")).unwrap();
    fs::write(dir.path().join("a/file"), "abc").unwrap();
    for (target, link) in [("a", "b"), ("a/file", "c"), ("missing", "d"), ("e", "e")] {
        symlink(target, dir.path().join(link)).unwrap();
    }
    let entries = driver.list_dir(dir.path()).unwrap();
    let entries: Vec<_> = entries.iter().map(|entry| (entry.is_dir, entry.len)).collect();
    assert_eq!(entries, [(true, 0), (true, 0), (false, 3), (false, 0), (false, 0)]);
    let names: Vec<_> = driver.list_links(dir.path()).unwrap().into_iter().map(|link| link.name).collect();
    assert_eq!(names, ["b", "c", "d", "e"]);
    let [a, b, d] = ["a", "b", "d"].map(|name| driver.path_status(&dir.path().join(name)).ok());
    let (a, b) = (a.unwrap(), b.unwrap());
    assert_eq!((a.inode, a.link_target, b.link_target, d), (b.inode, None, Some("a".into()), None));
}

fn recreating_a_file_does_not_affect_its_other_links_and_readers<B: Backend>() {
    let (dir, io) = (tempfile::tempdir().unwrap(), reactor::<B>());
    let path = |name: &str| dir.path().join(name);
    ["linked", "read", "private"].into_iter().for_each(|name| fs::write(path(name), "old bytes").unwrap());
    fs::hard_link(path("linked"), path("backup")).unwrap();
    symlink("private", path("link")).unwrap();
    let inode = fs::metadata(path("private")).unwrap().ino();
    let mut reader = fs::File::open(path("read")).unwrap();
    let create = async {
        let mut has_leases = true;
        for name in ["linked", "read", "link"] {
            let file = io.open(path(name), OpenMode::BufferedCreate).await.unwrap();
            file.write_at(Bytes::from_static(b"new"), 0, false).await.unwrap();
            assert_eq!(fs::read(path(name)).unwrap(), b"new");
            has_leases &= file.users().unwrap().is_open_elsewhere.is_some();
        }
        has_leases
    };
    let has_leases = io.block_on(create).unwrap();
    assert_eq!(fs::read(path("backup")).unwrap(), b"old bytes");
    assert_eq!(fs::metadata(path("link")).unwrap().ino(), inode, "the link is followed");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 5);
    if !has_leases {
        return report_skipped("the file system has no leases");
    }
    let mut seen = String::new();
    reader.read_to_string(&mut seen).unwrap();
    assert_eq!(seen, "old bytes");
}

/// The kernel notifies the holder of a lease with SIGIO, which is fatal by default.
fn an_open_that_breaks_the_lease_does_not_kill_the_process<B: Backend>() {
    let (dir, io) = (tempfile::tempdir().unwrap(), reactor::<B>());
    let path = dir.path().join("a");
    let file = io.block_on(io.open(&path, OpenMode::BufferedCreate)).unwrap().unwrap();
    if file.users().unwrap().is_open_elsewhere.is_none() {
        return report_skipped("the file system has no leases");
    }
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (0..20_000).for_each(|_| drop(fs::File::open(&path).unwrap()));
            is_done.store(true, Ordering::Relaxed);
        });
        while !is_done.load(Ordering::Relaxed) {
            file.users().unwrap();
        }
    });
    let _reader = fs::File::open(&path).unwrap();
    assert_eq!(file.users().unwrap().is_open_elsewhere, Some(true));
}
