"""Runs the commands of a documentation page as printed, in one shell and an empty directory.

    run-page PAGE [--keep]

Every fenced block is `sh`, which must succeed; `text`, whose lines the block before it must print; or a sample of the log.
A comment `<!-- run-page: FILE -->` runs that file of the repository at its place, for checks that a reader does not need.
The only change to the commands: the ports 218x, 909x and 940x are replaced by free ones. PATH has scripts/, `thalweg` and the
load generator. Environment: THALWEG_SERVER, THALWEG, THALWEG_LOADGEN, TMPDIR.
"""

import argparse
import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, free_port, program
from system.harness.node import QUICK_START

FENCE = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
INCLUDE = re.compile(r"^<!-- run-page: (\S+) -->$", re.MULTILINE)
LOG_LINE = re.compile(r"(?:INFO|WARN|ERROR) ")
PORT = re.compile(r"\b(?:218|909|940)\d\b")
DEADLINE_S = 400


@dataclass
class Block:
    line: int
    commands: str
    expected: list[str] = field(default_factory=list)


def blocks_of(page: Path) -> list[Block]:
    ports: defaultdict[str, int] = defaultdict(free_port)

    def read(path: Path) -> str:
        return PORT.sub(lambda port: str(ports[port[0]]), path.read_text(encoding="utf-8"))

    text = read(page)
    blocks = [Block(text.count("\n", 0, found.start()) + 1, read(ROOT / found[1])) for found in INCLUDE.finditer(text)]
    for fence in FENCE.finditer(text):
        line = text.count("\n", 0, fence.start()) + 1
        if fence[1] == "sh":
            blocks.append(Block(line, fence[2]))
        elif fence[1] == "text" and blocks:
            blocks[-1].expected += fence[2].splitlines()
        elif not LOG_LINE.match(fence[2]):
            raise HarnessError(f"{page}:{line}: mark this block as sh (commands that run) or text (their output)")
    if not blocks:
        raise HarnessError(f"{page} has no commands")
    return sorted(blocks, key=lambda block: block.line)


def environment(home: Path) -> dict[str, str]:
    (home / "bin").mkdir()
    (home / "bin/thalweg-loadgen").symlink_to(Path(program("thalweg-loadgen")).resolve())
    (home / "bin/thalweg").symlink_to(Path(program("thalweg")).resolve())
    return dict(os.environ) | {
        "PATH": f"{ROOT / 'scripts'}:{home / 'bin'}:{os.environ['PATH']}",
        "KAFKA_HEAP_OPTS": " ".join(("-Xmx128m", *QUICK_START)),
        "THALWEG_SERVER": str(Path(program("thalweg-server")).resolve()), "THALWEG": str(Path(program("thalweg")).resolve()),
    }


def run(page: Path, home: Path) -> None:
    blocks = blocks_of(page)
    outputs = [home / f"line-{block.line}.out" for block in blocks]
    parts = (f"exec >{shlex.quote(str(output))} 2>&1\n{block.commands}" for block, output in zip(blocks, outputs, strict=True))
    (home / "page.sh").write_text("".join(parts), encoding="utf-8")
    (home / "empty").mkdir()
    # A process group of its own, so that the servers that it starts end with it.
    shell = subprocess.Popen(["bash", "-eo", "pipefail", home / "page.sh"], cwd=home / "empty", env=environment(home),
                             stdin=subprocess.DEVNULL, start_new_session=True)
    try:
        failure = f"failed with code {shell.returncode}" if shell.wait(DEADLINE_S) else None
    except subprocess.TimeoutExpired:
        failure = f"timed out after {DEADLINE_S} s"
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
    begun = [(block, file.read_text(encoding="utf-8")) for block, file in zip(blocks, outputs, strict=True) if file.exists()]
    for block, printed in begun:
        missing = [line for line in block.expected if line not in printed]
        if failure and block is begun[-1][0]:
            raise HarnessError(f"{page}:{block.line}: {failure}: {printed.strip()[-800:]}")
        if missing:
            raise HarnessError(f"{page}:{block.line}: does not print {missing}: {printed.strip()[-800:]}")
    if len(begun) < len(blocks):
        raise HarnessError(f"{page}:{blocks[len(begun)].line}: the shell exited before this block")
    print(f"ok  the {len(blocks)} blocks of {page} run as printed")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("page", type=Path)
    parser.add_argument("--keep", action="store_true", help="keep files and logs")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    home = Path(tempfile.mkdtemp(prefix="thalweg-page."))
    try:
        run(options.page, home)
    except HarnessError as error:
        print(f"run-page: {error}\nfiles and logs are in {home}", file=sys.stderr)
        return 1
    if options.keep:
        print(f"files and logs are in {home}")
    else:
        shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
