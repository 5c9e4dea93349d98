//! Who can read a log directory, on the real disk.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use thalweg_engine::{Engine, Options, Record};

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

fn assert_closed_to_others(path: &Path) {
    assert_eq!(mode(path) & 0o027, 0, "{}", path.display());
    if path.is_dir() {
        fs::read_dir(path).unwrap().for_each(|entry| assert_closed_to_others(&entry.unwrap().path()));
    }
}

#[test]
fn other_users_cannot_read_what_the_engine_creates() {
    let root = tempfile::tempdir().unwrap();
    let engine = Engine::open(root.path().join("new/data"), Options::default()).unwrap();
    engine.log("events", 0).unwrap().append([Record::new("a")]).wait().unwrap();
    engine.backup(root.path().join("new/backup")).unwrap();
    engine.close().unwrap();
    assert_closed_to_others(&root.path().join("new"));
}

#[test]
fn other_users_cannot_list_a_log_directory_that_existed_before() {
    for (before, after) in [(0o755, 0o750), (0o1777, 0o777)] {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(&dir, Permissions::from_mode(before)).unwrap();
        let engine = Engine::open(dir.path(), Options::default()).unwrap();
        engine.log("events", 0).unwrap().append([Record::new("a")]).wait().unwrap();
        engine.close().unwrap();
        assert_eq!(mode(dir.path()), after);
        // As an earlier version has left it.
        fs::set_permissions(&dir, Permissions::from_mode(before)).unwrap();
        thalweg_engine_core::permissions::restrict(dir.path());
        assert_eq!(mode(dir.path()), after);
    }
}

#[test]
fn existing_records_and_credentials_are_restricted_and_nothing_else() {
    let root = tempfile::tempdir().unwrap();
    let modes = [
        ("data/", 0o755, 0o755),
        ("data/__cluster_metadata-0/", 0o755, 0o700),
        ("data/__cluster_metadata-0/0.log", 0o644, 0o600),
        ("data/thalweg-journal.0.d.0", 0o644, 0o600),
        ("data/orders-0/", 0o775, 0o770),
        ("data/orders-1.00000000000000000000000000000007-stray/", 0o755, 0o750),
        ("data/thalweg.replaced.1/", 0o755, 0o750),
        ("data/notes/", 0o755, 0o755),
    ];
    for (name, before, _) in modes {
        let path = root.path().join(name);
        if name.ends_with('/') { fs::create_dir(&path) } else { fs::write(&path, "") }.unwrap();
        fs::set_permissions(path, Permissions::from_mode(before)).unwrap();
    }
    thalweg_engine_core::permissions::restrict(&root.path().join("data"));
    for (name, _, after) in modes {
        assert_eq!(mode(&root.path().join(name)), after, "{name}");
    }
}
