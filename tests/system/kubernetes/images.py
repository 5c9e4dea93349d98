"""The root file systems that stand in for images. Each has only the programs of the real one.

Thalweg's is built by packaging/image-root, as in scripts/package, but around the programs under test.
"""

import fcntl
import hashlib
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from system.harness.broker import ROOT, program
from system.kubernetes.programs import CACHE, CHART, located, run

# A container gets its number of shards from its cgroup, and its seccomp profile blocks io_uring. Here there is neither.
VARIABLES = {"PATH": "/usr/local/bin:/usr/bin:/bin", "KAFKA_NUM_SHARDS": "1", "KAFKA_IO_DRIVER": "epoll",
             "KAFKA_IDLE_POLL_US": "0"}
ENTRYPOINT = "/usr/bin/thalweg-entrypoint"


def base() -> Path:
    """Thalweg's image without its programs. It is cached, because it downloads Debian packages."""
    sources = [ROOT / "packaging/image-root", *(ROOT / "packaging/container").rglob("*"), *(ROOT / "scripts").glob("*.sh")]
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sorted(sources) if path.is_file())).hexdigest()
    root = CACHE / f"image-root-{digest[:12]}"
    with root.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not root.exists():
            with tempfile.TemporaryDirectory(dir=CACHE) as name:
                work = Path(name)
                for directory in ("root/usr/bin", "root/etc/thalweg", "debian"):
                    (work / directory).mkdir(parents=True)
                shutil.copy(ROOT / "config/server.properties", work / "root/etc/thalweg")
                run(ROOT / "packaging/image-root", work / "root", work / "debian", run("dpkg", "--print-architecture").strip())
                (work / "root").rename(root)
    return root


def add_libraries(binary: str, root: Path) -> None:
    """A packaged program is statically linked, and one that is built for tests is not."""
    listed = subprocess.run(["ldd", binary], capture_output=True, text=True, check=False).stdout
    for name, path in re.findall(r"^\s*(?:(\S+) => )?(/\S+)", listed, re.MULTILINE):
        target = root / (f"lib/{name}" if name else path.lstrip("/"))
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, target)


def build(home: Path) -> dict[str, Path]:
    """Returns the roots by a regular expression for the image's name."""
    thalweg, etcd, kubectl = (home / "images" / name for name in ("thalweg", "etcd", "kubectl"))
    shutil.copytree(base(), thalweg, symlinks=True)
    for name in ("thalweg", "thalweg-server"):
        run("strip", "--strip-debug", "-o", thalweg / "usr/bin" / name, program(name))
        add_libraries(program(name), thalweg)
    for root, names in ((etcd, ("etcd", "etcdctl", "etcdutl")), (kubectl, ("kubectl",))):
        (root / "usr/local/bin").mkdir(parents=True)
        for name in names:
            shutil.copy(located(name), root / "usr/local/bin")
    # The hooks copy `thalweg` there.
    add_libraries(program("thalweg"), kubectl)
    (version,) = re.findall("^appVersion: (.*)", (CHART / "Chart.yaml").read_text(), re.MULTILINE)
    etcd_version = run("etcd", "--version").split()[2]
    return {f"(registry.example.org/)?thalweg:{version}": thalweg, f"gcr.io/etcd-development/etcd:v{etcd_version}": etcd,
            r"registry.k8s.io/kubectl:v1\.\d+\.0": kubectl}
