"""Says how far a step of the check has come. Cargo names only the crate that it began last, so this lists the compilers."""

import os
import re
from contextlib import suppress
from pathlib import Path


def describe(crate: str, command: str) -> str:
    """What a compiler or build script does, with the reason if that can take minutes."""
    if "build_script_" in command.partition(" ")[0]:
        return f"the C code or build script of {crate} (kept for later checks)"
    what = f"the tests of {crate}" if " --test " in command else crate
    is_optimised = ["0", *re.findall(r"opt-level=(\w)", command)][-1] != "0"
    return f"{what} (optimised, which can take minutes but shortens the tests)" if is_optimised else what


def compiling(group: int) -> set[str]:
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        # A process can end at any moment.
        with suppress(OSError):
            if os.getpgid(int(process.name)) == group:
                command = (process / "cmdline").read_text(errors="replace").replace("\0", " ")
                crate = re.search(r"(?:^|\0)CARGO_PKG_NAME=([^\0]+)", (process / "environ").read_text(errors="replace"))
                if crate and re.match(r"\S*build_script_|\S*(?:rustc|clippy-driver) ", command):
                    found.add(describe(crate[1], command))
    return found


def progress(log: str, group: int) -> str:
    """For the step that has written this log, and runs in this process group."""
    if tests := len(re.findall(r"^test .* ok$", log, re.MULTILINE)):
        return f"{tests} tests passed"
    crates = compiling(group)
    return f"{log.count(' Compiling ')} crates begun; compiling {' and '.join(sorted(crates))}" if crates else "running"
