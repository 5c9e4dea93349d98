//! Names the commit that a program is built from, for `--version`.
//!
//! Only a `main.rs` calls the macro, so a new commit recompiles no library. A build script would recompile its whole package.

use std::path::{Path, PathBuf};
use std::process::Command;

use proc_macro::TokenStream;

/// As many as Kafka prints.
const DIGITS: usize = 16;
const UNKNOWN: &str = "unknown";

/// Expands to a `&'static str`: the start of the commit's id, followed by `-dirty` if a tracked file differs from it.
///
/// It is `unknown` without git, outside a repository, and in a copy of the sources inside another repository. The calling
/// package must be one level below the root of the workspace.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let code = match describe(&package) {
        Some(commit) => {
            // Cargo compiles the caller again when an included file changes. The unused constant is not linked.
            let watch = head_log(&package).map(|path| format!("const _: &[u8] = include_bytes!({path:?});"));
            format!("{{ {} {commit:?} }}", watch.unwrap_or_default())
        }
        None => format!("{UNKNOWN:?}"),
    };
    code.parse().expect("quoted strings are valid tokens")
}

fn describe(package: &Path) -> Option<String> {
    if git(package, &["rev-parse", "--show-cdup"])? != "../" {
        return None;
    }
    git(package, &["cat-file", "-e", "HEAD:./Cargo.toml"])?;
    let id = git(package, &["rev-parse", "HEAD"])?;
    let is_dirty = !git(package, &["status", "--porcelain", "--untracked-files=no"])?.is_empty();
    Some(format!("{}{}", id.get(..DIGITS)?, if is_dirty { "-dirty" } else { "" }))
}

/// A file that changes with every commit and checkout: the reflog, or the index where git keeps no reflog.
fn head_log(package: &Path) -> Option<String> {
    ["logs/HEAD", "index"].into_iter().find_map(|name| {
        let path = package.join(git(package, &["rev-parse", "--git-path", name])?);
        path.canonicalize().ok()?.into_os_string().into_string().ok()
    })
}

/// The output of a git command that succeeds.
fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // A git hook that starts the build sets these for its own repository.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = command.current_dir(directory).arg("--no-optional-locks").args(arguments).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    output.status.success().then(|| text.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Not from `tempfile`: Cargo would compile it and its dependencies a second time for a macro's tests.
    struct Directory(PathBuf);

    impl Directory {
        fn new(name: &str) -> Directory {
            Directory(std::env::temp_dir().join(format!("thalweg-commit-{name}-{}", std::process::id())))
        }
    }

    impl Drop for Directory {
        fn drop(&mut self) {
            let _gone = fs::remove_dir_all(&self.0);
        }
    }

    fn package(root: &Path, path: &str) -> PathBuf {
        fs::create_dir_all(root.join(path)).unwrap();
        fs::write(root.join(path).join("Cargo.toml"), "").unwrap();
        root.join(path)
    }

    /// Commits all files, and returns the start of the commit's id.
    fn commit_all(root: &Path) -> String {
        let commit = "-c user.name=t -c user.email=t@example.com -c commit.gpgsign=false commit -qm t";
        for command in ["init -q", "add .", commit] {
            git(root, &command.split(' ').collect::<Vec<_>>()).expect("this test needs git");
        }
        git(root, &["rev-parse", "HEAD"]).unwrap()[..DIGITS].to_owned()
    }

    #[test]
    fn a_checkout_names_its_commit_and_the_next_commit_changes_the_watched_file() {
        let root = Directory::new("checkout");
        let server = package(&root.0, "server");
        let first = commit_all(&root.0);
        // Cargo leaves this file in the checkout of a git dependency.
        fs::write(root.0.join(".cargo-ok"), "").unwrap();
        assert_eq!(describe(&server), Some(first.clone()));
        let watched = head_log(&server).unwrap();
        let before = fs::read(&watched).unwrap();
        fs::write(server.join("Cargo.toml"), "changed").unwrap();
        assert_eq!(describe(&server), Some(format!("{first}-dirty")));
        let second = commit_all(&root.0);
        assert_eq!(describe(&server), Some(second));
        assert_ne!(fs::read(&watched).unwrap(), before);
    }

    #[test]
    fn sources_without_their_own_repository_name_no_commit() {
        let root = Directory::new("copy");
        let vendored = package(&root.0, "vendor/thalweg/server");
        assert_eq!(describe(&vendored), None, "a source archive");
        commit_all(&root.0);
        assert_eq!(describe(&vendored), None, "a copy in another repository");
        assert_eq!(describe(&package(&root.0, "server")), None, "an archive unpacked into one");
    }
}
