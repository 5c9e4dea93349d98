"""Runs commands as an operator does: in a shell, with the scripts and `thalweg` in PATH, and as the documentation prints them."""

import os
import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, program
from system.harness.node import QUICK_START

DEADLINE_S = 180


def documented(page: Path, heading: str) -> list[str]:
    """The `sh` blocks between a heading, such as `## Title`, and the next one."""
    section = page.read_text(encoding="utf-8").partition(f"\n{heading}\n")[2].partition("\n#")[0]
    blocks = re.findall(r"^ *```sh\n(.*?)^ *```$", section, re.MULTILINE | re.DOTALL)
    expect(f"{page} has commands under {heading}", bool(blocks), "none")
    return blocks


def shell_environment() -> dict[str, str]:
    thalweg = Path(program("thalweg")).resolve()
    return dict(os.environ) | {
        "PATH": f"{ROOT / 'scripts'}:{thalweg.parent}:{os.environ['PATH']}", "KAFKA_JVM_PERFORMANCE_OPTS": " ".join(QUICK_START),
        "THALWEG": str(thalweg), "THALWEG_SERVER": str(Path(program("thalweg-server")).resolve())}


def shell(commands: str, home: Path, environment: dict[str, str], code: int = 0) -> str:
    """The standard output of commands that must exit with `code`; after a failure, followed by their standard error."""
    done = subprocess.run(["bash", "-eo", "pipefail", "-c", commands], cwd=home, env=environment, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    expect(f"`{commands.strip()}` exits with {code}", done.returncode == code, f"{done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout + (done.stderr if code else "")


def expect(what: str, is_met: bool, seen: object) -> None:
    if not is_met:
        raise HarnessError(f"expected that {what}, but found: {seen}")


def eventually(what: str, is_met: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not is_met():
        expect(what, time.monotonic() < deadline, f"not after {DEADLINE_S} s")
        time.sleep(0.2)
