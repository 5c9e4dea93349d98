//! The files that a sweep keeps in `--out` beside the user's own: logs, the broker's properties and the report.
//!
//! Each begins with a [`SIGNATURE`]. If a file without it has the usual name, the sweep takes the next free
//! one, such as `server-2.log`.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

pub const SIGNATURE: &str = "Written by thalweg-loadgen sweep.";
/// The signature is within this many bytes of a file's start.
const HEAD_BYTES: u64 = 128;
const REPORT: &str = "report.html";
const NAMES_MAX: u32 = 1000;

/// Adds a path to an error.
pub fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |e| format!("{}: {e}", path.display())
}

/// The first of `name`, `STEM-2.EXTENSION` and so on that is free, or is a regular file that `is_reusable`.
fn choose(out: &Path, name: &str, is_reusable: impl Fn(&Path) -> bool) -> Result<PathBuf, String> {
    let numbered = (2..=NAMES_MAX).map(|number| name.replacen('.', &format!("-{number}."), 1));
    let mut paths = std::iter::once(name.to_string()).chain(numbered).map(|name| out.join(name));
    paths
        .find(|path| fs::symlink_metadata(path).map_or(true, |file| file.is_file() && is_reusable(path)))
        .ok_or_else(|| format!("{} has too many files named like {name}: use another --out", out.display()))
}

fn is_signed(path: &Path) -> bool {
    let mut head = Vec::new();
    File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head)).is_ok()
        && String::from_utf8_lossy(&head).contains(SIGNATURE)
}

/// Returns the path of a log to append to, and creates it if necessary.
pub fn log(out: &Path, name: &str) -> Result<PathBuf, String> {
    let path = choose(out, name, is_signed)?;
    if !path.exists() {
        File::create_new(&path).and_then(|mut file| writeln!(file, "# {SIGNATURE}")).map_err(at(&path))?;
    }
    Ok(path)
}

/// Appends lines to a [`log`].
pub fn append(log: &Path, lines: &[String]) -> Result<(), String> {
    let mut file = File::options().append(true).open(log).map_err(at(log))?;
    lines.iter().try_for_each(|line| writeln!(file, "{line}")).map_err(at(log))
}

/// Returns the path of a file with this text, which only its owner can read. Such a file is never changed,
/// because the commands in earlier reports refer to it.
pub fn private(out: &Path, name: &str, text: &str) -> Result<PathBuf, String> {
    let path = choose(out, name, |path| fs::read(path).is_ok_and(|there| there == text.as_bytes()))?;
    if !path.exists() {
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(at(&path))?;
    }
    Ok(path)
}

/// Writes the report, and returns its path. It replaces only an earlier report of a sweep.
pub fn write_report(out: &Path, html: &str) -> Result<PathBuf, String> {
    let path = choose(out, REPORT, is_signed)?;
    let (doctype, rest) = html.split_once('\n').unwrap_or((html, ""));
    write_atomically(&path, &format!("{doctype}\n<!-- {SIGNATURE} -->\n{rest}"))?;
    Ok(path)
}

/// Removes the report of a sweep whose results are discarded.
pub fn remove_report(out: &Path) -> Result<(), String> {
    let path = choose(out, REPORT, is_signed)?;
    if path.exists() { fs::remove_file(&path).map_err(at(&path)) } else { Ok(()) }
}

/// Writes through a new temporary file and a rename. The caller has verified that `path` is the sweep's.
pub fn write_atomically(path: &Path, text: &str) -> Result<(), String> {
    let part = path.with_extension(format!("{}.part", super::unique()));
    let mut file = File::create_new(&part).map_err(at(path))?;
    let written = file.write_all(text.as_bytes()).and_then(|()| fs::rename(&part, path));
    written.inspect_err(|_| drop(fs::remove_file(&part))).map_err(at(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_the_user_keeps_its_name_and_content() {
        let directory = tempfile::tempdir().unwrap();
        let out = directory.path();
        let names = ["server.log", "report.html", "broker.properties"];
        names.iter().for_each(|name| fs::write(out.join(name), "mine").unwrap());
        std::os::unix::fs::symlink(out.join("elsewhere"), out.join("server-2.log")).unwrap();
        for page in ["<!doctype html>\nfirst", "<!doctype html>\nsecond"] {
            assert_eq!(log(out, "server.log").unwrap(), out.join("server-3.log"));
            assert_eq!(write_report(out, page).unwrap(), out.join("report-2.html"));
            assert_eq!(private(out, "broker.properties", "a=1").unwrap(), out.join("broker-2.properties"));
        }
        assert!(fs::read_to_string(out.join("report-2.html")).unwrap().ends_with("second"));
        assert_eq!(private(out, "broker.properties", "a=2").unwrap(), out.join("broker-3.properties"));
        remove_report(out).unwrap();
        assert!(!out.join("report-2.html").exists() && !out.join("elsewhere").exists());
        names.iter().for_each(|name| assert_eq!(fs::read_to_string(out.join(name)).unwrap(), "mine"));
    }
}
