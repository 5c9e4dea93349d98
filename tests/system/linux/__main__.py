"""Produces, kills and verifies on XFS and btrfs, in a virtual machine with Debian's Linux 6.1.

    linux [--keep]

On each file system, a broker with each I/O driver is killed under load, and must then serve every acknowledged record. Another is
killed while its disk stalls, and its successor must wait for the write that is still in flight.
Requires Debian 12 on x86-64 with qemu-system-x86, busybox-static, xfsprogs and btrfs-progs; the kernel is downloaded once.
Exits with 77 if the distribution has another kernel. Environment: THALWEG_SERVER, THALWEG_LOADGEN, THALWEG_CACHE, TMPDIR.
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from system.emulator import Machine, kernel, output
from system.harness.broker import HarnessError

SKIPPED = 77
FILE_SYSTEMS = ("xfs", "btrfs")
DISK_BYTES = 2 << 30
LIMIT_S = 800


def formatted(home: Path, kind: str) -> Path:
    image = home / f"{kind}.image"
    with image.open("wb") as file:
        file.truncate(DISK_BYTES)
    output(f"mkfs.{kind}", "-q", image)
    return image


def run(home: Path) -> int:
    installed = kernel()
    if not installed.name.startswith("linux-image-6.1."):
        print(f"Linux 6.1 comes with Debian 12, and this distribution has {installed.name}")
        return SKIPPED
    machine = Machine(installed, home, disks=[formatted(home, kind) for kind in FILE_SYSTEMS])
    machine.run_script(Path(__file__).with_name("guest.py"), FILE_SYSTEMS, LIMIT_S)
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keep", action="store_true", help="keep the disk images and the console log")
    options = parser.parse_args()
    home = Path(tempfile.mkdtemp(prefix="linux."))
    try:
        return run(home)
    except HarnessError as error:
        print(f"linux: {error}", file=sys.stderr)
        return 1
    finally:
        if options.keep:
            print(f"files are in {home}")
        else:
            shutil.rmtree(home)


if __name__ == "__main__":
    sys.exit(main())
