"""Freezes, shuts down and fills real file systems under a broker with two log directories.

  tests/run failing-disks [CASE...]

The other directory must keep working, and no acknowledged record may be lost. Each file system has its own loop device.
The broker selects its I/O driver, except in the cases that end in `-epoll`.
Requires root, FUSE, e2fsprogs, xfsprogs and btrfs-progs; exits with 77 if one of them is missing.
"""

import contextlib
import itertools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from system.harness.broker import HarnessError, Load, Server, answers, events, last_line, program
from system.harness.expectation import await_true

SKIPPED = 77
TOOLS = ["mkfs.ext4", "mkfs.xfs", "mkfs.btrfs", "xfs_io", "fsfreeze", "mount", "umount"]
DEADLINE_S = 20
JOURNAL_WAITS = ["do_get_write_access", "wait_transaction_locked"]


def run(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise HarnessError(f"`{' '.join(map(str, command))}` failed: {done.stderr.strip()}")


def unmount(disk: Path) -> None:
    """The kernel releases the files of a killed process's io_uring a moment after the process has ended."""
    for _ in range(50):
        with contextlib.suppress(HarnessError):
            return run("umount", disk)
        time.sleep(0.1)
    return run("umount", "--lazy", disk)


@contextlib.contextmanager
def mounted(work: Path, kind: str) -> Iterator[Path]:
    """`kind` is the type of the file system, followed by options for mkfs. In `A on B`, the image of A is a file of B."""
    if " on " in kind:
        upper, lower = kind.split(" on ")
        with mounted(work, lower) as below, mounted(below, upper) as disk:
            yield disk
        return
    image, disk = work / "image", work / "disk"
    disk.mkdir()
    with image.open("wb") as file:
        file.truncate(320 << 20)
    run(*f"mkfs.{kind}".split(), "-q", image)
    run("mount", "-o", "loop", image, disk)
    try:
        yield disk
    finally:
        unmount(disk)


class Rig:
    """A broker with the topic `sound` in an ordinary directory and `failing` on the disk."""

    def __init__(self, work: Path, disk: Path, durability: str, driver: str) -> None:
        self.work, self.disk = work, disk
        dirs = f"{disk / 'data'},{work / 'data'}"
        settings = {"log.dirs": dirs, "num.shards": 1, "durability": durability, "zookeeper.connect": "", "io.driver": driver}
        self.server = Server(work / "data", work / "server.log", settings)
        self.loads: list[Load] = []

    def start(self) -> None:
        self.server.start()
        alter = (program("thalweg"), "configs", "--bootstrap-server", self.server.bootstrap, "--alter", "--broker", "0")
        # Otherwise the place would depend on how full this machine's disk is.
        for topic, avoided in [("sound", self.disk), ("failing", self.work)]:
            run(*alter, "--add-config", f"cordoned.log.dirs={avoided / 'data'}")
            self.expect_writable(topic, "--create-topics")
        run(*alter, "--delete-config", "cordoned.log.dirs")
        if not (self.disk / "data/failing-0").is_dir() or not (self.work / "data/sound-0").is_dir():
            raise HarnessError("the topics are not in the directories that this test expects")

    def produce(self, topic: str, *options: str) -> Load:
        brief = ["--warmup", "0s", "--duration", "300ms", "--rate", "2000/s", "--drain", "15s"]
        self.loads.append(Load(self.server.bootstrap, self.work / f"{topic}.log", "--topic", topic, *brief, *options))
        return self.loads[-1]

    def expect_writable(self, topic: str, *options: str) -> None:
        if self.produce(topic, "--verify", *options).wait(DEADLINE_S) != 0:
            raise HarnessError(f"{topic} cannot be written and read: {last_line(self.work / f'{topic}.log')}")

    def expect_refused(self) -> None:
        if self.produce("failing", "--linger", "0ms").wait(DEADLINE_S + 10) == 0:
            raise HarnessError("records were acknowledged on a file system that accepts no writes")
        if not answers(self.server.port):
            raise HarnessError("the broker has exited or does not respond")

    def discard(self) -> None:
        for load in self.loads:
            load.discard()
        self.server.discard()


@contextlib.contextmanager
def freezing(disk: Path) -> Iterator[None]:
    run("fsfreeze", "-f", disk)
    try:
        yield
    finally:
        run("fsfreeze", "-u", disk)


@contextlib.contextmanager
def hanging_in_a_commit(disk: Path) -> Iterator[None]:
    """Freezes the file system that holds the disk's image, while ext4 commits a change of every file's inode to its journal."""
    run("sync", "-f", disk)
    for file in disk.rglob("*"):
        os.utime(file)
    with contextlib.ExitStack() as after_the_thaw, freezing(disk.parent):
        after_the_thaw.enter_context(subprocess.Popen(["sync", "-f", disk]))
        time.sleep(0.5)
        yield


def hanging_device(rig: Rig) -> None:
    """A shard that responds is no proof, because it may have been blocked for a while. So this asks the kernel where it waits."""
    shards = [task for task in Path(f"/proc/{rig.server.pid}/task").iterdir() if (task / "comm").read_text().startswith("shard")]
    with hanging_in_a_commit(rig.disk):
        waiting = rig.produce("failing")
        for _ in range(100):
            time.sleep(0.02)
            if any((shard / "wchan").read_text() in JOURNAL_WAITS for shard in shards):
                raise HarnessError("a shard waits for the journal of ext4")
        rig.expect_writable("sound")
    if waiting.wait(DEADLINE_S) != 0:
        raise HarnessError("the producer did not resume with the device")


def frozen(rig: Rig) -> None:
    ledger = rig.work / "ledger"
    with freezing(rig.disk):
        waiting = rig.produce("failing", "--ledger", str(ledger))
        time.sleep(1)
        rig.expect_writable("sound")
    if waiting.wait(DEADLINE_S) != 0:
        raise HarnessError("the producer did not resume after the file system was thawed")
    rig.server.kill()
    rig.server.start()
    run(program("thalweg-loadgen"), "verify", "--ledger", ledger, "--bootstrap-server", rig.server.bootstrap)


def shut_down(rig: Rig) -> None:
    run("xfs_io", "-x", "-c", "shutdown", rig.disk)
    rig.expect_refused()
    rig.expect_writable("sound")


def read_only(rig: Rig) -> None:
    run("mount", "-o", "remount,abort", rig.disk)
    rig.expect_refused()
    rig.expect_writable("sound")


def hung(rig: Rig) -> None:
    """A FUSE mount that no program serves blocks the broker's search for a backup tool. SIGTERM must still be heeded."""
    place = rig.disk / "data/thalweg.backup.socket"
    place.mkdir()
    with Path("/dev/fuse").open("r+b", buffering=0) as device:
        options = f"fd={device.fileno()},rootmode=40000,user_id=0,group_id=0"
        mount = ["mount", "--internal-only", "--no-canonicalize", "-t", "fuse", "-o", options, "hung", str(place)]
        try:
            subprocess.run(mount, pass_fds=[device.fileno()], check=True)
            time.sleep(1)
            os.kill(rig.server.pid, signal.SIGTERM)
            await_true("it shuts down", lambda: events(rig.server.log.read_text(errors="replace"), "event=shutdown_requested"))
        finally:
            run("umount", "--lazy", "--no-canonicalize", place)


def covered(rig: Rig) -> None:
    """Another disk is mounted over the log directory. The broker must leave that one alone, and lose nothing on its own."""
    ledger, late = rig.work / "ledger", rig.work / "late"
    if rig.produce("failing", "--ledger", str(ledger)).wait(DEADLINE_S) != 0:
        raise HarnessError("the producer failed before the mount")
    (late / "data").mkdir(parents=True)
    run("mount", "--bind", late, rig.disk)
    try:
        await_true("the broker exits", lambda: rig.server.process is not None and rig.server.process.poll() == 1)
    finally:
        run("umount", rig.disk)
    if any((late / "data").iterdir()) or not events(rig.server.log.read_text(errors="replace"), "event=log_dir_replaced"):
        raise HarnessError("the broker has written to the other disk, or has not said why it exits")
    rig.server.start()
    run(program("thalweg-loadgen"), "verify", "--ledger", ledger, "--bootstrap-server", rig.server.bootstrap)


def without_inodes(rig: Rig) -> None:
    """Another program takes all inodes. The broker goes on with the files that it has, also after a crash."""
    ledger = rig.work / "ledger"
    if rig.produce("failing", "--ledger", str(ledger)).wait(DEADLINE_S) != 0:
        raise HarnessError("the producer failed before the inodes were used up")
    rig.server.kill()
    rig.server.start()
    deadline = time.monotonic() + DEADLINE_S
    while not (rig.disk / "data/thalweg-ballast.0").exists() and time.monotonic() < deadline:
        time.sleep(0.1)
    with contextlib.suppress(OSError):
        for number in itertools.count():
            (rig.disk / f"filler-{number}").touch()
    rig.expect_writable("failing")
    rig.server.kill()
    rig.server.start()
    run(program("thalweg-loadgen"), "verify", "--ledger", ledger, "--bootstrap-server", rig.server.bootstrap)


def full(rig: Rig) -> None:
    """Fills the disk while a producer writes, so that commits meet it before the broker has looked at the free space."""
    filler = rig.disk / "filler"
    busy = Load(rig.server.bootstrap, rig.work / "busy.log", "--topic", "failing", "--warmup", "0s", "--rate", "2000/s")
    rig.loads.append(busy)
    time.sleep(0.5)
    with filler.open("wb", buffering=0) as file:
        for step in [64 << 20, 1 << 20, 4096]:
            with contextlib.suppress(OSError):
                while True:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)
    time.sleep(1)
    busy.discard()
    # The load generator would stop by itself before it writes to a full disk.
    kcat = ["kcat", "-P", "-b", rig.server.bootstrap, "-X", "acks=all", "-X", "message.timeout.ms=5000", "-t", "failing"]
    if subprocess.run(kcat, input=b"record\n", capture_output=True, check=False).returncode != 1:
        raise HarnessError("a record was acknowledged on a full disk")
    rig.expect_writable("sound")
    filler.unlink()
    run("sync", "-f", rig.disk)
    deadline = time.monotonic() + DEADLINE_S
    while rig.produce("failing").wait(DEADLINE_S) != 0:
        if time.monotonic() > deadline:
            raise HarnessError(f"records are still rejected {DEADLINE_S} s after space was freed")
    rig.expect_writable("failing")


# File system, durability, and what happens to it.
CASES: dict[str, tuple[str, str, Callable[[Rig], None]]] = {
    "frozen-ext4": ("ext4", "os", frozen),
    "frozen-xfs": ("xfs", "os", frozen),
    "hanging-device-ext4": ("ext4 on xfs", "disk", hanging_device),
    "shut-down-xfs": ("xfs", "os", shut_down),
    "read-only-ext4": ("ext4", "os", read_only),
    "hung-mount": ("xfs", "disk", hung),
    "covered-by-a-mount": ("xfs", "disk", covered),
    "ext4-without-inodes": ("ext4 -N 128", "disk", without_inodes),
    "full-btrfs": ("btrfs", "disk", full),
    "full-btrfs-os": ("btrfs", "os", full),
    "frozen-ext4-epoll": ("ext4", "disk", frozen),
    "frozen-xfs-epoll": ("xfs", "os", frozen),
    "shut-down-xfs-epoll": ("xfs", "disk", shut_down),
}


def passes(name: str) -> bool:
    kind, durability, case = CASES[name]
    with tempfile.TemporaryDirectory(prefix="thalweg-disks-") as work, mounted(Path(work), kind) as disk:
        rig = Rig(Path(work), disk, durability, "epoll" if name.endswith("-epoll") else "auto")
        try:
            rig.start()
            case(rig)
        except HarnessError as error:
            print(f"{name}: FAILED: {error}\n{rig.server.log.read_text(errors='replace')[-2000:]}", flush=True)
            return False
        finally:
            rig.discard()
    print(f"{name}: ok", flush=True)
    return True


def missing() -> str | None:
    if os.geteuid() != 0:
        return "mounting file systems needs root"
    if not Path("/dev/fuse").exists():
        return "the kernel has no /dev/fuse"
    if tools := [tool for tool in TOOLS if not shutil.which(tool)]:
        return f"not installed: {', '.join(tools)}"
    for kind in ["ext4", "xfs", "btrfs"]:
        try:
            with tempfile.TemporaryDirectory(prefix="thalweg-disks-") as work, mounted(Path(work), kind):
                pass
        except HarnessError as error:
            return f"{kind} cannot be mounted on a loop device: {error}"
    return None


def main() -> int:
    names = sys.argv[1:] or list(CASES)
    if unknown := [name for name in names if name not in CASES]:
        print(f"failing-disks: unknown case {unknown[0]}; choose from {', '.join(CASES)}", file=sys.stderr)
        return 2
    if reason := missing():
        print(f"failing-disks: skipped: {reason}")
        return SKIPPED
    results = [passes(name) for name in names]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
