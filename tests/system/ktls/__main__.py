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

from system.harness.broker import ROOT, HarnessError, program
from system.harness.keys import Keys
from system.harness.node import installed
from system.ktls.machine import Machine, kernel

HERE = Path(__file__).resolve().parent
LIMIT_S = {"guest.py": 300, "measure.py": 3000}


def run(script: str, home: Path) -> None:
    Keys(home / "keys", stores=False)
    (cache,) = installed('"$client_cache"')
    environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LC_ALL": "C.UTF-8", "TMPDIR": "/tmp",
                   "PYTHONPATH": str(ROOT / "tests")}
    for variable, name in (("THALWEG_SERVER", "thalweg-server"), ("THALWEG_LOADGEN", "thalweg-loadgen")):
        environment[variable] = str(Path(program(name)).resolve())
    machine = Machine(kernel(Path(cache)), home, counts=script == "measure.py")
    code, said = machine.run(["python3", HERE / script, home], environment, LIMIT_S[script])
    print(said, end="")
    if code:
        raise HarnessError("failed in the virtual machine, see above")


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
