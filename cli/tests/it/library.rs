//! The tools on a directory that only the engine library has used.

use std::fs;
use std::path::Path;
use std::process::Command;

use thalweg_engine::{Engine, Options, Record};

/// Set in a child process to the directory that it uses.
const CHILD_DIRECTORY: &str = "THALWEG_TEST_LIBRARY";

/// Runs a tool in `home`, and checks its exit status and a part of its output.
#[track_caller]
fn expect(home: &Path, line: &str, status: i32, text: &str) {
    let ended =
        Command::new(env!("CARGO_BIN_EXE_thalweg")).current_dir(home).args(line.split(' ')).output().unwrap();
    let output = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
    assert!(
        ended.status.code() == Some(status) && output.contains(text),
        "{line}: {}: {output}",
        ended.status
    );
}

fn open(dir: &Path) -> Engine {
    Engine::open(dir, Options::default()).unwrap()
}

/// Appends a record to the logs `a` and `b`.
fn append(engine: &Engine) -> Vec<u64> {
    let mut batch = engine.batch();
    for name in ["a", "b"] {
        batch.append(&engine.log(name, 0).unwrap(), [Record::new(name)]);
    }
    batch.commit().wait().unwrap()
}

#[test]
fn a_backup_is_updated_and_restored_for_the_library() {
    let home = tempfile::tempdir().unwrap();
    let (home, data, back_up) = (home.path(), home.path().join("data"), "backup --log-dirs data --to backup");
    let engine = open(&data);
    engine.log("b", 0).unwrap().restart_at(100).wait().unwrap();
    engine.log("empty", 0).unwrap().restart_at(7).wait().unwrap();
    append(&engine);
    expect(home, back_up, 3, "Close its engine");
    drop(engine);
    expect(home, back_up, 0, "Backup complete");
    append(&open(&data));
    open(&data).log("a", 0).unwrap().delete_before(1).wait().unwrap();
    expect(home, back_up, 0, "Backup complete");

    append(&open(&home.join("other")));
    expect(home, "backup --log-dirs other --to backup", 5, "another id");
    open(&data).delete_log("b", 0).wait().unwrap();
    expect(home, back_up, 5, "b-0 is missing");

    expect(home, "restore --from backup --log-dirs restored --topic a", 1, "without --topic");
    expect(home, "restore --from backup --log-dirs restored", 0, "3 logs");
    for dir in ["data", "backup", "restored"] {
        expect(home, &format!("verify {dir}"), 0, "No damage found");
    }
    let engine = open(&home.join("restored"));
    let logs = ["a", "b", "empty"].map(|name| engine.log(name, 0).unwrap());
    assert_eq!(logs.each_ref().map(|log| log.offsets().wait().unwrap()), [1..2, 100..102, 7..7]);
    assert_eq!(logs[1].read(101, 1).wait().unwrap()[0].value.as_deref(), Some(&b"b"[..]));
    assert_eq!(append(&engine), [2, 102]);
}

/// The library's error named `thalweg recover`, which demanded a `meta.properties`.
#[test]
fn recover_resolves_a_log_that_is_missing_after_a_crash() {
    if let Some(dir) = std::env::var_os(CHILD_DIRECTORY) {
        let engine = open(dir.as_ref());
        append(&engine);
        std::process::exit(0);
    }
    let home = tempfile::tempdir().unwrap();
    let (home, data) = (home.path(), home.path().join("data"));
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["library::recover_resolves_a_log_that_is_missing_after_a_crash", "--exact"]);
    assert!(child.env(CHILD_DIRECTORY, &data).output().unwrap().status.success());
    expect(home, "backup --log-dirs data --to backup", 1, "was not closed");
    fs::remove_dir_all(data.join("a-0")).unwrap();
    assert!(open(&data).log("new", 0).unwrap_err().to_string().contains("thalweg recover"));
    expect(home, "backup --log-dirs data --to backup", 1, "Nothing was copied");
    expect(home, "recover data/b-0", 1, "not a partition's");
    expect(home, "recover data --all --keep directory", 0, "Open the engine");
    assert_eq!(append(&open(&data)), [0, 1]);
}
