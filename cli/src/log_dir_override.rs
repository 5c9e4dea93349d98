//! Refuses the log directories of a properties file if its broker is known to use others, through `--override` or a variable.
//!
//! A tool would take the file's directories for those of a stopped broker, and succeed on stale data.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::meta_properties;

use crate::failure::Failure;
use crate::java;

/// The file that a broker locks in each log directory.
pub(crate) const LOCK_NAME: &str = ".lock";

/// The variables that set the log directories, in the order of precedence.
const VARIABLES: [&str; 2] = ["KAFKA_LOG_DIRS", "KAFKA_LOG_DIR"];

/// `dirs` are the log directories that `file` names. `remedy` says how the tool can be given others.
pub(crate) fn check(file: &Path, dirs: &[PathBuf], remedy: &str) -> Result<(), Failure> {
    let (named, brokers) = (resolved(dirs.iter().cloned()), running_with(file));
    // A broker holds no lock in a directory that has failed.
    if brokers.iter().any(|(_, used)| used.is_subset(&named)) {
        return Ok(());
    }
    let running = brokers
        .into_iter()
        .map(|(process, used)| (format!("process {process} runs with that file on"), used));
    let in_variable = VARIABLES.into_iter().find_map(|name| {
        let used = resolved(
            std::env::var(name)
                .ok()?
                .split(',')
                .map(str::trim)
                .filter(|dir| !dir.is_empty())
                .map(PathBuf::from),
        );
        // A variable that names no broker's directory may be meant for something else.
        used.iter().any(|dir| is_log_dir(dir)).then(|| (format!("the variable {name} names"), used))
    });
    let Some((who, used)) = running.chain(in_variable).find(|(_, used)| *used != named) else {
        return Ok(());
    };
    let text = |dirs: &BTreeSet<PathBuf>| java::join(dirs.iter().map(|dir| dir.display()), ",");
    Err(Failure::message(format!(
        "With {} alone, the log directories are {}, but {who} {}. {remedy}",
        file.display(),
        text(&named),
        text(&used)
    )))
}

fn resolved(dirs: impl Iterator<Item = PathBuf>) -> BTreeSet<PathBuf> {
    dirs.map(|dir| dir.canonicalize().or_else(|_missing| std::path::absolute(&dir)).unwrap_or(dir)).collect()
}

fn is_log_dir(dir: &Path) -> bool {
    dir.join(meta_properties::FILE_NAME).is_file()
}

/// The id and the log directories of each broker that has `file` on its command line. Only root sees those of other users.
fn running_with(file: &Path) -> Vec<(String, BTreeSet<PathBuf>)> {
    let (processes, Ok(file)) = (Path::new("/proc"), file.canonicalize()) else { return Vec::new() };
    let own_name = std::fs::read(processes.join("self/comm")).ok();
    let broker = |id: String| {
        let process = processes.join(&id);
        let is_file = |word: &[u8]| {
            let path = Path::new(OsStr::from_bytes(word));
            // The extension is compared first, because another program's argument may be on a mount that hangs.
            path.extension() == file.extension()
                && process.join("cwd").join(path).canonicalize().is_ok_and(|path| path == file)
        };
        std::fs::read(process.join("cmdline")).ok()?.split(|byte| *byte == 0).find(|word| is_file(word))?;
        let open =
            process.join("fd").read_dir().ok()?.filter_map(|entry| entry.ok()?.path().read_link().ok());
        let locked =
            open.filter(|path| path.ends_with(LOCK_NAME)).filter_map(|path| Some(path.parent()?.to_owned()));
        let dirs = BTreeSet::from_iter(locked.filter(|dir| is_log_dir(dir)));
        let is_tool = std::fs::read(process.join("comm")).ok() == own_name;
        (!dirs.is_empty() && !is_tool).then_some((id, dirs))
    };
    let names = processes
        .read_dir()
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.filter(|name| name.parse::<u32>().is_ok()).filter_map(broker).collect()
}
