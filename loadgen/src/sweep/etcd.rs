//! The etcd of a sweep with several brokers: where its program is, and its command line.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::port::Port;

/// Finds etcd in `PATH` or in the cache of `scripts/install-etcd`, or installs it with that script.
pub fn find() -> Result<PathBuf, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).filter(|directory| directory.is_absolute());
    let found = directories.chain(cached()).map(|directory| directory.join("etcd")).find(|it| it.is_file());
    found.or_else(install).ok_or_else(|| {
        "--brokers needs etcd, which is not in PATH: install it (scripts/install-etcd 3.4 does that without \
         root), or name the program with --etcd-bin"
            .to_string()
    })
}

/// The directories that `scripts/install-etcd` may have filled.
fn cached() -> Vec<PathBuf> {
    let named = std::env::var_os("THALWEG_CACHE").filter(|cache| !cache.is_empty()).map(PathBuf::from);
    let cache = named.or_else(|| Some(std::env::home_dir()?.join(".cache/thalweg")));
    let entries = cache.and_then(|cache| std::path::absolute(cache).ok()?.read_dir().ok());
    let etcds = entries
        .into_iter()
        .flatten()
        .flatten()
        .filter(|it| it.file_name().to_string_lossy().starts_with("etcd-"));
    let mut directories: Vec<PathBuf> = etcds.map(|entry| entry.path()).collect();
    directories.sort();
    directories
}

/// The script of the package (`bin/`) or source tree (`target/PROFILE/`) that this program is in.
fn installer() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    let mut directories = program.ancestors().skip(1);
    let below_root = directories.next().filter(|it| it.ends_with("bin"));
    let below_root = below_root.or_else(|| directories.next().filter(|it| it.ends_with("target")))?;
    Some(below_root.parent()?.join("scripts/install-etcd")).filter(|script| script.is_file())
}

/// Tries 3.4 first: it is a download, while the current version takes minutes to build.
fn install() -> Option<PathBuf> {
    let script = installer()?;
    ["3.4", "current"].into_iter().find_map(|version| {
        try_eprintln!("etcd is not in PATH; running {} {version}", script.display());
        let done = Command::new(&script).arg(version).stderr(Stdio::inherit()).output().ok()?;
        let directory = String::from_utf8(done.stdout).ok().filter(|_| done.status.success())?;
        Some(Path::new(directory.trim()).join("etcd"))
    })
}

/// The ports of an etcd with one member.
pub struct Ports {
    pub client: Port,
    peer: Port,
}

impl Ports {
    pub fn reserve() -> Result<Self, String> {
        Ok(Self { client: Port::reserve()?, peer: Port::reserve()? })
    }

    pub fn client_url(&self) -> String {
        format!("http://{}", self.client.address)
    }

    pub fn command(&self, program: &Path, data: &Path) -> Vec<String> {
        let (client, peer) = (self.client_url(), format!("http://{}", self.peer.address));
        vec![
            program.display().to_string(),
            "--name=sweep".into(),
            format!("--data-dir={}", data.display()),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster=sweep={peer}"),
            "--auto-compaction-retention=1h".into(),
            // The only member waits for an election timeout before it leads, by default for up to a second.
            "--heartbeat-interval=20".into(),
            "--election-timeout=100".into(),
        ]
    }
}
