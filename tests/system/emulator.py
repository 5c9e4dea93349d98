"""A virtual machine with a Debian kernel, for features and faults that the host's kernel may lack.

It is emulated and needs no hardware virtualization. It sees the host's files, and its writes are discarded, except those to its
disks. Its only network is its own loopback interface.
"""

import lzma
import platform
import shlex
import shutil
import subprocess
import sys
import tempfile
import zlib
from collections.abc import Sequence
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, program, spawn
from system.harness.node import installed

MEMORY_MIB = 3072
PACKAGE = "linux-image-amd64"
# What the machine needs to see files, and what its kernel may load by itself. The processor's instructions for AES it does not.
MODULES = ("arch/x86/crypto", "crypto", "drivers/block", "drivers/virtio", "fs/9p", "fs/btrfs", "fs/fscache", "fs/netfs",
           "fs/overlayfs", "fs/xfs", "lib", "net/9p", "net/tls")
INIT = """#!/bin/busybox sh
/bin/busybox --install -s /bin
ln -s bin /sbin
mount -t proc none /proc
modprobe -a virtio_pci virtio_blk 9pnet_virtio 9p overlay aesni_intel
mount -t 9p -o trans=virtio,version=9p2000.L,msize=512000,cache=loose,ro files /files
mount -t tmpfs none /written
mkdir /written/files /written/work
mount -t overlay -o lowerdir=/files,upperdir=/written/files,workdir=/written/work none /all
mount -t proc none /all/proc
mount -t sysfs none /all/sys
mount -t devtmpfs none /all/dev
ifconfig lo 127.0.0.1 up
chroot /all /bin/bash -c "$(cat /command)"
echo "$0 ended with $?"
poweroff -f
"""


def output(*command: object, cwd: Path | None = None) -> str:
    done = subprocess.run(list(map(str, command)), cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode:
        raise HarnessError(f"{shlex.join(map(str, command))}: {(done.stderr or done.stdout).strip()[-400:]}")
    return done.stdout


def kernel() -> Path:
    """A directory with `vmlinuz`, and with the modules as they lie in a machine. Its name begins with that of its package.

    It is fetched if it is not in the cache.
    """
    if platform.machine() != "x86_64":
        raise HarnessError("the virtual machine requires an x86-64 host")
    cache = Path(installed('"$client_cache"')[0])
    try:
        return fetched(cache)
    except HarnessError:
        # The lists of packages may be missing, or old.
        output("apt-get", "update")
        return fetched(cache)


def fetched(cache: Path) -> Path:
    depends = output("apt-cache", "depends", PACKAGE).split()
    package = next((word for word in depends if word.startswith("linux-image-") and word != PACKAGE), None)
    if package is None:
        raise HarnessError(f"apt-cache found no kernel for {PACKAGE}: this test requires Debian")
    home = cache / f"{package}-{zlib.crc32(repr(MODULES).encode()):08x}"
    if home.is_dir():
        return home
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=cache) as name:
        part = Path(name)
        output("apt-get", "download", package, cwd=part)
        output("dpkg-deb", "-x", next(part.glob("*.deb")), part / "all")
        (release,) = (part / "all/lib/modules").iterdir()
        for directory in MODULES:
            shutil.copytree(release / "kernel" / directory, part / "kernel/lib/modules" / release.name / directory)
        for packed in (part / "kernel").rglob("*.ko.xz"):
            packed.with_suffix("").write_bytes(lzma.decompress(packed.read_bytes()))
            packed.unlink()
        output("busybox", "depmod", "-b", part / "kernel", release.name)
        shutil.copy(part / "all/boot" / f"vmlinuz-{release.name}", part / "kernel/vmlinuz")
        (part / "kernel").rename(home)
    return home


class Machine:
    """Runs one command and ends. With `counts` its clock counts instructions, a nanosecond each, on one processor."""

    def __init__(self, kernel: Path, home: Path, counts: bool = False, disks: Sequence[Path] = ()) -> None:
        """The images in `disks` become /dev/vda, /dev/vdb and so on."""
        self.kernel, self.home, self.counts, self.disks = kernel, home, counts, disks

    def run_script(self, script: Path, arguments: Sequence[object], limit_s: float) -> None:
        """Runs a Python script that has the harness and the programs under test, and prints its output. It must succeed."""
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LC_ALL": "C.UTF-8", "TMPDIR": "/tmp",
                       "PYTHONPATH": str(ROOT / "tests"), "THALWEG_DEADLINE_S": "180"}
        for variable, name in (("THALWEG_SERVER", "thalweg-server"), ("THALWEG_LOADGEN", "thalweg-loadgen")):
            environment[variable] = str(Path(program(name)).resolve())
        code, said = self.run([sys.executable, script, *arguments], environment, limit_s)
        print(said, end="")
        if code:
            raise HarnessError("failed in the virtual machine, see above")

    def run(self, command: Sequence[object], environment: dict[str, str], limit_s: float) -> tuple[int, str]:
        """Its code, and all that it said."""
        words = ["env", "-i", *(f"{name}={value}" for name, value in environment.items()), *map(str, command)]
        log = self.home / "console.log"
        log.unlink(missing_ok=True)
        # Copies are counted by words: a processor takes many bytes at a time, and the emulator would count each.
        counting = ["-accel", "tcg", "-icount", "shift=0,sleep=off", "-smp", "1", "-cpu", "max,-erms,-fsrm"]
        quick = ["-accel", "tcg,thread=multi", "-smp", "2", "-cpu", "max"]
        # No test cuts the machine's power, so its syncs need not reach the host's disk.
        disks = [word for disk in self.disks for word in ("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe")]
        emulator = spawn([
            "qemu-system-x86_64", *(counting if self.counts else quick), "-m", f"{MEMORY_MIB}M", "-nodefaults",
            "-no-reboot", "-display", "none", "-serial", "stdio", "-kernel", str(self.kernel / "vmlinuz"),
            "-initrd", str(self.first_files(shlex.join(words))), "-append", "console=ttyS0 quiet panic=-1",
            "-virtfs", "local,path=/,mount_tag=files,security_model=none,readonly=on,multidevs=remap", *disks,
        ], log)
        try:
            emulator.wait(limit_s)
        except subprocess.TimeoutExpired:
            emulator.kill()
            emulator.wait()
            raise HarnessError(f"the virtual machine timed out after {limit_s:.0f} s, see {log}") from None
        said, _, code = log.read_text(encoding="utf-8", errors="replace").replace("\r", "").rpartition("/init ended with ")
        if not code:
            raise HarnessError(f"the virtual machine exited before its command finished, see {log}")
        return int(code.split()[0]), said

    def first_files(self, command: str) -> Path:
        """What the kernel begins with: the initial file system, packed."""
        files = self.home / "files"
        shutil.rmtree(files, ignore_errors=True)
        for name in ("bin", "proc", "files", "written", "all"):
            (files / name).mkdir(parents=True)
        shutil.copytree(self.kernel / "lib", files / "lib")
        busybox = shutil.which("busybox") or "/bin/busybox"
        if subprocess.run(["ldd", busybox], capture_output=True, check=False).returncode == 0:
            raise HarnessError("the virtual machine requires a statically linked busybox: run apt-get install busybox-static")
        shutil.copy(busybox, files / "bin/busybox")
        (files / "command").write_text(command, encoding="utf-8")
        (files / "init").write_text(INIT, encoding="utf-8")
        (files / "init").chmod(0o755)
        packed = self.home / "initrd"
        output("busybox", "sh", "-c", f"find . | busybox cpio -o -H newc >{shlex.quote(str(packed))}", cwd=files)
        return packed
