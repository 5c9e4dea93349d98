"""Benchmark disks without noisy neighbours: ext4 on a loop device backed by a file in memory.

    fast    not throttled
    cloud   throttled like a default cloud volume: 125 MB/s each way, and 3,000 writes/s

A cloud volume counts writes after the kernel has merged adjacent ones, such as the blocks of the ext4 journal. The kernel's
throttle counts them before merging. So `cloud` stacks two loop devices and throttles the lower one.

The backing file is allocated before the measurement: the kernel serves this disk on the brokers' cores, and a write takes twice
as long if its page still has to be allocated and cleared.

Both require root. Writeback from the page cache is throttled too, so the same limit applies to a broker that does not sync.
"""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from system.harness.broker import HarnessError

NAMES = ("fast", "cloud")
CLOUD_BYTES_PER_S = 125_000_000
CLOUD_WRITES_PER_S = 3_000
UNMOUNT_PATIENCE_S = 30
HUGE_PAGES = Path("/sys/kernel/mm/transparent_hugepage/shmem_enabled")
ZEROS = bytes(4 << 20)
BLOCK_GROUP = Path("/sys/fs/cgroup/blkio")


def _run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise HarnessError(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout.strip()


def _unmount(directory: Path) -> None:
    """The kernel lets go of a process's files some time after the process has ended."""
    deadline = time.monotonic() + UNMOUNT_PATIENCE_S
    while True:
        try:
            _run("umount", str(directory))
            return
        except HarnessError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.1)


def _throttle(device: str, limits: dict[str, int]) -> None:
    """Limits the whole machine's use of the device. A limit of 0 lifts it."""
    number = Path(device).stat().st_rdev
    for name, limit in limits.items():
        file = BLOCK_GROUP / f"blkio.throttle.{name}_device"
        file.write_text(f"{os.major(number)}:{os.minor(number)} {limit}\n", encoding="ascii")


def _loop(undo: contextlib.ExitStack, below: str) -> str:
    """A block device over a file or another device, until `undo`."""
    device = _run("losetup", "--find", "--show", "--direct-io=on", below)
    undo.callback(_run, "losetup", "--detach", device)
    return device


@contextlib.contextmanager
def mounted(name: str, gigabytes: int, limits_writes: bool = True) -> Iterator[Path]:
    """The disk's directory, for the time of the block. Without `limits_writes`, `cloud` limits only reads."""
    if os.geteuid() != 0:
        raise HarnessError(f"--disk {name} creates a file system and requires root: run it with sudo, or without --disk")
    if name == "cloud" and not (BLOCK_GROUP / "blkio.throttle.write_bps_device").exists():
        needed = f"{BLOCK_GROUP}, the block I/O throttle of cgroup v1"
        raise HarnessError(f"--disk cloud needs {needed}; --disk fast does not")
    with contextlib.ExitStack() as undo:
        home = Path(undo.enter_context(tempfile.TemporaryDirectory(prefix="bench-disk.")))
        memory, directory = home / "memory", home / "disk"
        memory.mkdir()
        directory.mkdir()
        pages = ",huge=always" if HUGE_PAGES.exists() else ""
        _run("mount", "-t", "tmpfs", "-o", f"size={gigabytes + 1}g{pages}", "bench-disk", str(memory))
        undo.callback(_unmount, memory)
        image = memory / "image"
        with image.open("wb", buffering=0) as blocks:
            for _ in range((gigabytes << 30) // len(ZEROS)):
                blocks.write(ZEROS)
        lower = _loop(undo, str(image))
        device = _loop(undo, lower) if name == "cloud" else lower
        _run("mkfs.ext4", "-q", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", device)
        _run("mount", device, str(directory))
        undo.callback(_unmount, directory)
        if name == "cloud":
            writes = {"write_bps": CLOUD_BYTES_PER_S, "write_iops": CLOUD_WRITES_PER_S} if limits_writes else {}
            limits = {"read_bps": CLOUD_BYTES_PER_S, **writes}
            undo.callback(_throttle, lower, dict.fromkeys(limits, 0))
            _throttle(lower, limits)
        yield directory


@contextlib.contextmanager
def frozen(directory: Path) -> Iterator[None]:
    """Every write to a disk from `mounted` hangs, for the time of the block."""
    _run("fsfreeze", "--freeze", str(directory))
    try:
        yield
    finally:
        _run("fsfreeze", "--unfreeze", str(directory))


@contextlib.contextmanager
def slowed(directory: Path, writes_per_s: int) -> Iterator[None]:
    """Throttles a disk from `mounted`, for the time of the block."""
    device = _run("findmnt", "--noheadings", "--output", "SOURCE", "--mountpoint", str(directory))
    _throttle(device, {"write_iops": writes_per_s})
    try:
        yield
    finally:
        _throttle(device, {"write_iops": 0})


def written_bytes(directory: Path) -> int:
    """Bytes that the device below a directory has been given so far; 0 where there is none, as for memory."""
    number = directory.stat().st_dev
    statistics = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/stat")
    return int(statistics.read_text(encoding="ascii").split()[6]) * 512 if statistics.exists() else 0
