//! The output of the program itself: its version, and a full disk.

use std::fs::File;
use std::process::{Command, Output, Stdio};

fn into_full_disk(arguments: &[&str], also_errors: bool) -> Output {
    let full = || Stdio::from(File::options().write(true).open("/dev/full").unwrap());
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(arguments).stdout(full());
    command.stderr(if also_errors { full() } else { Stdio::piped() }).output().unwrap()
}

#[test]
fn a_full_disk_gives_an_error_message() {
    for arguments in [&["help"][..], &["version"], &["completion", "bash"], &["topics", "--version"]] {
        let ended = into_full_disk(arguments, false);
        let said = String::from_utf8(ended.stderr).unwrap();
        assert_eq!(said, "thalweg: cannot write the output: No space left on device (os error 28)\n");
        assert_eq!(ended.status.code(), Some(1), "{arguments:?}");
        assert_eq!(into_full_disk(arguments, true).status.code(), Some(1), "{arguments:?}");
    }
}

#[test]
fn the_version_names_the_commit() {
    for arguments in [&["--version"][..], &["topics", "--version"], &["transactions", "--version"]] {
        let output = Command::new(env!("CARGO_BIN_EXE_thalweg")).args(arguments).output().unwrap();
        let commit = thalweg_commit::commit!().trim_end_matches("-dirty");
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.starts_with(&format!("{} (Commit:{commit}", env!("CARGO_PKG_VERSION"))), "{text}");
    }
}
