//! Opens what a released version of the library has stored. `tests/system/opens-released` does that for the broker.

use std::path::Path;
use std::process::{Command, Stdio};

use thalweg_engine::{Engine, Error, Options, Snapshot};

fn unpack(archive: &str, into: &Path) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released").join(archive);
    let mut tar =
        Command::new("tar").args(["xf", "-", "-C"]).arg(into).stdin(Stdio::piped()).spawn().unwrap();
    zstd::stream::copy_decode(std::fs::File::open(archive).unwrap(), tar.stdin.take().unwrap()).unwrap();
    assert!(tar.wait().unwrap().success());
}

/// Each log had twelve old records. The process was killed when only the journal had their removals, and one log was already missing.
#[test]
fn amendments_and_a_missing_log_open_as_they_were_stored() {
    let root = tempfile::tempdir().unwrap();
    unpack("03a19009/library.tar.zst", root.path());
    let dir = root.path().join("data");
    let logs = [
        ("purged", 7..12, 12),
        ("truncated", 0..4, 4),
        ("replaced", 2..14, 10),
        ("restarted", 500..501, 500),
    ];
    // The first snapshot reads the directory as it was stored, and the second what recovery has made of it.
    for shards in [3, 1] {
        let snapshot = Snapshot::open(&dir).unwrap();
        let engine = Engine::open(&dir, Options::default().shards(shards)).unwrap();
        assert!(matches!(engine.log("lost", 0), Err(Error::Corrupt(_))));
        for (name, offsets, first_new) in logs.clone() {
            let log = engine.log(name, 0).unwrap();
            assert_eq!(
                [snapshot.offsets(name, 0).unwrap(), log.offsets().wait().unwrap()],
                [offsets.clone(), offsets.clone()]
            );
            for offset in offsets {
                let expected = format!("{} {offset:0600}", if offset < first_new { "old" } else { "new" });
                assert_eq!(
                    log.read(offset, 1).wait().unwrap()[0].value.as_deref(),
                    Some(expected.as_bytes())
                );
            }
        }
    }
}
