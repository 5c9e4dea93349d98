"""Tests kernel TLS (kTLS) with real clients, in a virtual machine whose kernel supports it.

    ktls [--measure] [--keep]

Boots a Debian kernel in an emulator and runs a server and various clients in it. Consumed records must match the produced
ones byte for byte, and the kernel's counters must show that it did the encryption. The test is then repeated without kTLS.
Requires Debian on x86-64 with qemu-system-x86, busybox-static, openssl and kcat; the kernel is downloaded once.
Environment: THALWEG_SERVER, THALWEG_LOADGEN, THALWEG_CACHE, TMPDIR.
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from system.emulator import Machine, kernel
from system.harness.broker import HarnessError
from system.harness.keys import Keys

HERE = Path(__file__).resolve().parent
LIMIT_S = {"guest.py": 300, "measure.py": 3000}


def run(script: str, home: Path) -> None:
    Keys(home / "keys", stores=False)
    Machine(kernel(), home, counts=script == "measure.py").run_script(HERE / script, [home], LIMIT_S[script])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--measure", action="store_true", help="count instructions instead; takes several minutes")
    parser.add_argument("--keep", action="store_true", help="keep the keys and the console log")
    options = parser.parse_args()
    home = Path(tempfile.mkdtemp(prefix="ktls."))
    try:
        run("measure.py" if options.measure else "guest.py", home)
    except HarnessError as error:
        print(f"ktls: {error}", file=sys.stderr)
        return 1
    finally:
        if options.keep:
            print(f"files are in {home}")
        else:
            shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
