"""Runs the image as a container engine would, without one. Works only inside sandbox.py."""

import functools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import bridge

WORK = Path(os.environ["PACKAGE_TEST_WORK"])
CONFINE = Path(__file__).with_name("confine.py")
# Only a failing test waits this long. It allows for emulation on a busy machine.
TIMEOUT_S = 120


@functools.cache
def image() -> tuple[dict[str, Any], Path]:
    """The image's settings, and the archive of its only layer."""
    with tarfile.open(os.environ["PACKAGE_TEST_IMAGE"]) as archive:
        archive.extractall(WORK / "image")
    (manifest,) = json.loads((WORK / "image/manifest.json").read_text())
    (layer,) = manifest["Layers"]
    return json.loads((WORK / "image" / manifest["Config"]).read_text())["config"], WORK / "image" / layer


def new_directory() -> Path:
    """An empty directory that every user can read."""
    path = Path(tempfile.mkdtemp(dir=WORK))
    path.chmod(0o755)
    return path


def mount(*arguments: str | Path) -> None:
    subprocess.run(["mount", *arguments], check=True)


@dataclass
class Options:
    """What `docker run` takes."""

    hostname: str = "broker"
    environment: dict[str, str] = field(default_factory=dict)
    entrypoint: list[str] | None = None
    command: list[str] = field(default_factory=list)
    # From the port on loopback to the container's.
    ports: dict[int, int] = field(default_factory=dict)
    # From the path in the container to a directory. An empty one gets the owner of that path, like a new Docker volume.
    volumes: dict[str, Path] = field(default_factory=dict)
    read_only: bool = False


class Container:
    def __init__(self, options: Options) -> None:
        self.options = options
        self.address = bridge.address_of(options.hostname)
        self.directory = new_directory()
        self.root = self.directory / "root"
        self.create_root()
        self.write_specification()
        self.ports = [bridge.PublishedPort(port, (self.address, inner)) for port, inner in options.ports.items()]
        self.start()

    def create_root(self) -> None:
        self.root.mkdir()
        subprocess.run(["tar", "--numeric-owner", "-xpf", image()[1], "-C", self.root], check=True)
        mount("--bind", self.root, self.root)
        for name in ("proc", "sys", "dev"):
            (self.root / name).mkdir()
        mount("-t", "sysfs", "-o", "ro", "sysfs", self.root / "sys")
        (self.root / "dev/fd").symlink_to("/proc/self/fd")
        files = {f"dev/{name}": Path("/dev", name) for name in ("null", "zero", "random", "urandom")}
        files["etc/hosts"] = bridge.HOSTS
        for name, source in files.items():
            (self.root / name).touch()
            mount("--bind", source, self.root / name)
        for path, source in ({path: new_directory() for path in image()[0]["Volumes"]} | self.options.volumes).items():
            self.mount_volume(source, self.root / path.lstrip("/"))
        if self.options.read_only:
            mount("-o", "remount,bind,ro", self.root)

    def mount_volume(self, source: Path, target: Path) -> None:
        if not target.exists():
            target.parent.mkdir(parents=True, exist_ok=True)
            target.touch() if source.is_file() else target.mkdir(parents=True)
        if source.is_dir() and not any(source.iterdir()):
            subprocess.run(["cp", "-a", f"{target}/.", source], check=True)
        mount("--bind", source, target)

    def write_specification(self) -> None:
        settings = image()[0]
        environment = dict(entry.split("=", 1) for entry in settings["Env"]) | {"HOSTNAME": self.options.hostname}
        (self.directory / "specification").write_text(json.dumps({
            "root": str(self.root), "hostname": self.options.hostname, "profile": os.environ["PACKAGE_TEST_SECCOMP"],
            "user": settings["User"], "directory": settings["WorkingDir"], "environment": environment | self.options.environment,
        }))

    def confined(self, command: list[str]) -> list[str]:
        return [sys.executable, "-IS", str(CONFINE), str(self.directory / "specification"), *command]

    def start(self) -> None:
        namespaces = ["nsenter", f"--net=/run/netns/{self.options.hostname}",
                      "unshare", "--uts", "--pid", "--kill-child", f"--mount-proc={self.root}/proc"]
        command = (self.options.entrypoint or image()[0]["Entrypoint"]) + self.options.command
        with (self.directory / "log").open("w") as log:
            self.process = subprocess.Popen(namespaces + self.confined(command), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def init_pid(self) -> str:
        """The id of the container's first process outside the container; empty before it starts and after it ends."""
        found = subprocess.run(["pgrep", "-P", str(self.process.pid)], stdout=subprocess.PIPE, text=True)
        return found.stdout.strip()

    def run(self, *command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Like `docker exec`."""
        self.wait_until("the container runs", self.init_pid)
        namespaces = ["nsenter", "--target", self.init_pid(), "--mount", "--uts", "--net", "--pid"]
        confined = namespaces + self.confined([*command])
        return subprocess.run(confined, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S)

    def output(self, *command: str, stdin: str = "") -> str:
        """The output of a command that must succeed."""
        done = self.run(*command, stdin=stdin)
        assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}\n{self.log()}"
        return done.stdout

    def copy_in(self, path: str, content: bytes, mode: int) -> None:
        """Like `docker cp`: root owns the file, and its directory must exist."""
        target = self.root / path.lstrip("/")
        part = target.with_suffix(".part")
        part.write_bytes(content)
        part.chmod(mode)
        part.rename(target)

    def log(self) -> str:
        return (self.directory / "log").read_text(errors="replace")

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            assert self.process.poll() is None, f"the container exited before {what}:\n{self.log()}"
            assert time.monotonic() < deadline, f"timed out before {what}:\n{self.log()}"
            time.sleep(0.1)

    def wait_for_log(self, pattern: str) -> None:
        self.wait_until(f"the log matches {pattern}", lambda: re.search(pattern, self.log()))

    def stop(self, number: int = signal.SIGTERM) -> int:
        """Signals the first process, like `docker stop`, and returns its exit code."""
        if pid := self.init_pid():
            os.kill(int(pid), number)
        return self.process.wait(TIMEOUT_S)

    def remove(self) -> None:
        if self.directory.exists():
            self.stop(signal.SIGKILL)
            for port in self.ports:
                port.close()
            subprocess.run(["umount", "--recursive", self.root], check=True)
            shutil.rmtree(self.directory)
