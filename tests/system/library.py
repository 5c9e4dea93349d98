"""Builds and runs a Cargo project outside the workspace that uses the engine and the broker through a git dependency.

    tests/run library

The project resolves its own dependencies, without the workspace's lock file and profiles, so it needs the registry. Its
dependency is a commit of the checkout's current files. Compiled third-party crates stay in target/library for the next run.
It includes the engine's examples, and so runs the storage tests of openraft. The library's crates are also packaged and counted.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BUILD = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve() / "library"
EXAMPLES = ROOT / "engine/examples"
CRATES_MAX = 50
UNPUBLISHED = ("benches", "controller-model", "fuzz", "simulation")

MANIFEST = """
[package]
name = "outside"
version = "0.0.0"
edition = "2024"

[dependencies]
thalweg-engine = {{ git = "{url}" }}
thalweg-server = {{ git = "{url}", default-features = false }}
{raft_dependencies}

[lints.rust]
warnings = "deny"

[profile.dev]
debug = false
incremental = false

# The temporary directory may be inside the checkout.
[workspace]
"""

PROGRAM = """
use thalweg_engine::{Engine, Options, Record};
use thalweg_server::{Broker, Config};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    Engine::open("data", Options::default())?.log("jobs", 0)?.append([Record::new("first")]).wait()?;
    for config in [Config::in_directory("data"), Config::temporary()] {
        let broker = Broker::start(config)?;
        std::net::TcpStream::connect(broker.bootstrap_servers())?;
        broker.stop()?;
    }
    Ok(())
}
"""


def commit_files(repository: Path) -> None:
    """Makes a repository of the checkout's files, with the changes that are not committed."""
    listed = subprocess.check_output(["git", "ls-files", "-z", "-co", "--exclude-standard"], cwd=ROOT, text=True)
    for name in filter(None, listed.split("\0")):
        if os.path.lexists(ROOT / name):
            (repository / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, repository / name, follow_symlinks=False)
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"]
    for arguments in (["init", "-q"], ["add", "-Af"], ["commit", "-q", "--no-verify", "-m", "test"]):
        subprocess.run(git + arguments, cwd=repository, check=True)


def create_project(project: Path, repository: Path) -> None:
    (project / "src/bin").mkdir(parents=True)
    lines = (EXAMPLES / "raft/Cargo.toml").read_text().split("[dependencies]\n")[1].split("\n\n")[0].splitlines()
    raft_dependencies = "\n".join(line for line in lines if not line.startswith("thalweg-"))
    (project / "Cargo.toml").write_text(MANIFEST.format(url=repository.as_uri(), raft_dependencies=raft_dependencies))
    (project / "src/main.rs").write_text(PROGRAM)
    for example in ("queue.rs", "event_store.rs"):
        shutil.copy(EXAMPLES / example, project / "src/bin")
    shutil.copytree(EXAMPLES / "raft/src", project / "src/bin/raft")
    shutil.copy(ROOT / "rust-toolchain.toml", project)


def check(project: Path) -> None:
    # The Raft example is outside the workspace, so its format and lints are checked here.
    subprocess.run(["rustfmt", "--check", "--edition=2024", EXAMPLES / "raft/src/main.rs"], cwd=ROOT, check=True)
    environment = {**os.environ, "CARGO_TARGET_DIR": str(BUILD), "RUSTC_WORKSPACE_WRAPPER": "clippy-driver"}
    subprocess.run(["cargo", "build", "--bins"], cwd=project, env=environment, check=True)
    if "mimalloc" in (project / "Cargo.lock").read_text():
        sys.exit("library: the project depends on mimalloc, although it has turned the feature off")

    def run(program: str, *arguments: str) -> str:
        return subprocess.check_output([BUILD / "debug" / program, *arguments], cwd=project, text=True, timeout=120)

    run("outside")
    run("queue", "data", "push", "second", "third")
    drained = [run("queue", "data", "drain").split() for _ in range(2)]
    if drained != [["first", "second", "third"], []]:
        sys.exit(f"library: draining the queue twice printed {drained}")
    run("event_store", "bank", "deposit", "savings", "100")
    run("event_store", "bank", "transfer", "savings", "rent", *["40"] * 16)
    histories = [run("event_store", "bank", "history", account, "0").split() for account in ("savings", "rent")]
    if histories != [["+100", "-40", "-40"], ["+40", "+40"]]:
        sys.exit(f"library: concurrent transfers of 40 out of 100 left {histories}")
    print(run("raft"), end="")


def check_packages(repository: Path) -> None:
    tree = ["cargo", "tree", "--locked", "-p", "thalweg-engine", "--no-default-features", "--edges=normal,build", "--prefix=none"]
    crates = {tuple(line.split()[:2]) for line in subprocess.check_output(tree, cwd=repository, text=True).splitlines()}
    if len(crates) > CRATES_MAX or any(name == "cc" for name, _ in crates):
        sys.exit(f"library: without default features, it needs a C compiler or over {CRATES_MAX} crates: {sorted(crates)}")
    packages = ["--workspace", *(f"--exclude=thalweg-{name}" for name in UNPUBLISHED)]
    environment = {**os.environ, "CARGO_TARGET_DIR": str(repository / "target"), "RUSTC_WORKSPACE_WRAPPER": ""}
    subprocess.run(["cargo", "package", "--locked", "--no-verify", *packages], cwd=repository, env=environment, check=True)
    minimal = ["cargo", "check", "--locked", "--profile=checked", "-p", "thalweg-engine", "--no-default-features"]
    subprocess.run(minimal, cwd=repository, env=environment, check=True)


def remove_builds_of(repository: Path) -> None:
    """Cargo keeps a clone and the compiled crates of each git dependency, and no later run can use them."""
    clones = Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo") / "git"
    for path in [*clones.glob(f"*/{repository.name}-*"), *BUILD.glob("debug/*/*thalweg*"), *BUILD.glob("debug/build/outside")]:
        shutil.rmtree(path)


def main() -> None:
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    with tempfile.TemporaryDirectory(prefix="thalweg-library-") as work:
        # Cargo names its clone after the repository's directory, so a unique name tells which clone is this run's.
        repository, project = Path(work) / Path(work).name, Path(work) / "project"
        commit_files(repository)
        check_packages(repository)
        create_project(project, repository)
        try:
            check(project)
        finally:
            remove_builds_of(repository)
    print("ok   a project outside the workspace uses the engine and the broker")


if __name__ == "__main__":
    main()
