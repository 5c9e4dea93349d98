"""Finds the programs of the test, installs those that are missing, and runs them."""

import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from system.harness.broker import ROOT, HarnessError

CHART = ROOT / "packaging/chart"
PAGE = ROOT / "docs/kubernetes.md"
CACHE = Path(os.environ.get("THALWEG_CACHE") or Path.home() / ".cache/thalweg")


def run(*command: object, feed: str = "", code: int = 0, cwd: Path | None = None, timeout_s: int = 400) -> str:
    """The standard output of a command that must exit with `code`; for another code than 0, followed by its standard error."""
    words = list(map(str, command))
    done = subprocess.run(words, input=feed, capture_output=True, text=True, timeout=timeout_s, cwd=cwd, check=False)
    if done.returncode != code:
        raise HarnessError(f"`{' '.join(words)}` exited with {done.returncode}, not {code}: {done.stdout}{done.stderr}")
    return done.stdout + (done.stderr if code else "")


def located(name: str) -> Path:
    if not (path := shutil.which(name)):
        raise HarnessError(f"{name} is not in PATH")
    return Path(path)


@dataclass(frozen=True)
class Installed:
    """Directories of programs."""
    helm: str
    cluster: str
    etcd: str

    @staticmethod
    def install() -> Installed:
        def directory(*command: object) -> str:
            return run(*command, timeout_s=1800).strip()

        kubernetes = ROOT / "scripts/install-kubernetes"
        etcd = directory(ROOT / "scripts/install-etcd")
        return Installed(directory(kubernetes, "helm"), directory(kubernetes, "cluster"), etcd)
