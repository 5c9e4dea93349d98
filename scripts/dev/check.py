"""Runs the steps of scripts/dev/steps.toml.

Without arguments it builds, and runs the Rust tests with few seeds, a round trip with kcat, and four kills of a broker under
load. With CI=true it checks everything that a change must pass: the fast steps, each slow step whose files have changed since it
last passed, and a share of the others. That aims for 30 minutes on two cores from a clean clone.

It installs what is missing: Debian packages if it runs as root, and clients in the user's cache, which also keeps the compiled
third-party crates. It prints one line for each step, and last `N passed, N failed`, with `, N skipped` if steps or tests did not
run. The logs are target/check/STEP.log. With THALWEG_SERVER, THALWEG_LOADGEN or THALWEG set, every slow step checks those
programs, and none is recorded as passed.
"""

import argparse
import fcntl
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from progress import progress
from steps import ROOT, SIZES, Checkout, Step

TARGET = ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target")
LOGS = TARGET / "check"
PROGRAMS = {"THALWEG_SERVER": "thalweg-server", "THALWEG_LOADGEN": "thalweg-loadgen", "THALWEG": "thalweg"}
OTHER_PROGRAMS = "".join(os.environ.get(variable, "") for variable in PROGRAMS)
IS_CI = os.environ.get("CI") == "true"
CANNOT_RUN = 77
TIMED_OUT = (124, 137, -signal.SIGKILL)
PROGRESS_INTERVAL_S = 20


def environment(size: str) -> dict[str, str]:
    defaults = {
        **{variable: str(TARGET / "checked" / program) for variable, program in PROGRAMS.items()},
        "RUSTC_WRAPPER": str(ROOT / "scripts/dev/rustc-wrapper"),
        # Simulations take other seeds each time, except in the plain check. A failure names its seed.
        "THALWEG_FIRST_SEED": "0" if size == "plain" else str(random.randrange(1 << 15) * 100_000),
        **({} if size == "ci" else {"THALWEG_SEEDS": "10" if size == "plain" else "20x"}),
    }
    return {
        **os.environ,
        **{variable: os.environ.get(variable) or value for variable, value in defaults.items()},
        **({"THALWEG_STALLS": "fail"} if size == "full" else {}),
        "CARGO_TERM_COLOR": "never", "CARGO_INCREMENTAL": "0", "RUST_BACKTRACE": "1",
        # What compiles this project's crates lints them too, so that they are gone through once.
        "RUSTC_WORKSPACE_WRAPPER": "clippy-driver",
        # librdkafka's own make, without -O2 and -g: it takes a third of the time. Nothing uses its C++ library.
        "GNUMAKEFLAGS": r"CPPFLAGS=-fPIC\ -I. LIBSUBDIRS=src",
        # Java writes question marks where a machine has no language set.
        "LC_ALL": "C.UTF-8",
        # Not /tmp, which is memory on many machines. What a failed step leaves there stays until the next check.
        "TMPDIR": str(LOGS / "tmp"),
    }


def log_of(step: Step) -> Path:
    return LOGS / f"{step.name}.log"


def say(*lines: str) -> None:
    for line in filter(None, lines):
        print(f"    {line}")


@dataclass
class Job:
    step: Step
    process: subprocess.Popen[bytes]
    begun: float
    reports: int = 0


class Check:
    def __init__(self, checkout: Checkout, size: str, work: str) -> None:
        self.checkout, self.size, self.work = checkout, size, work
        self.environment = environment(size)
        self.jobs: list[Job] = []
        self.passed: set[str] = set()
        self.failed = self.skipped = 0
        # For each slow step, the hash of its files before the build.
        self.hashes: dict[str, str] = {}

    def select(self, names: list[str], is_all: bool) -> set[str]:
        """The named steps, or else those of the size without the slow ones that need not run; and the steps that they need."""
        steps, unchanged = self.checkout.steps, set()
        try:
            if self.size != "plain":
                self.hashes = {name: self.checkout.hash(name) for name in self.checkout.slow if name in (names or steps)}
            if self.size == "ci" and not (names or is_all or OTHER_PROGRAMS):
                share = self.checkout.share()
                print("slow steps that run for this commit even if they have passed:", *share)
                unchanged = {name for name, value in self.checkout.passed().items() if self.hashes[name] == value} - set(share)
        except (OSError, subprocess.CalledProcessError) as error:
            print(f"check: no slow step is skipped, because git cannot tell what has changed: {error}")
        chosen = set(names) or {name for name in steps if SIZES.index(steps[name].size) <= SIZES.index(self.size)} - unchanged
        if self.size == "ci" and not names:
            prerequisites = {needed for step in steps.values() for needed in step.needs.split()}
            for name in (name for name in steps if name not in chosen | prerequisites):
                reason = "its files have not changed since it last passed; --all runs it"
                self.skip(name, reason if name in unchanged else "it runs with --full")
        return chosen | {needed for name in chosen for needed in steps[name].needs.split()}

    def run(self, chosen: set[str]) -> None:
        # A step that is not chosen keeps its place, so that it still separates the lanes before it from those after it.
        waiting = list(self.checkout.steps.values())
        try:
            while waiting or self.jobs:
                unfinished = [job.step for job in self.jobs]
                for step in waiting.copy():
                    if any(self.waits_for(step, other) for other in unfinished):
                        unfinished.append(step)
                        continue
                    waiting.remove(step)
                    if step.name in chosen and self.start(step):
                        unfinished.append(step)
                time.sleep(0.1)
                for job in self.jobs.copy():
                    self.watch(job)
        finally:
            # `timeout` passes the signal to the step's process group.
            for job in self.jobs:
                job.process.terminate()
            for job in self.jobs:
                job.process.wait()

    def waits_for(self, step: Step, other: Step) -> bool:
        return self.size == "full" or not step.lane or other.lane in ("", step.lane) or other.name in step.needs.split()

    def start(self, step: Step) -> bool:
        if missing := set(step.needs.split()) - self.passed:
            self.skip(step.name, f"it needs {' and '.join(sorted(missing))} to pass")
            return False
        if step.says and not IS_CI:
            print(f"== {step.says}")
        is_full = self.size == "full"
        limit = step.limit if isinstance(step.limit, int) else step.limit[is_full]
        script = f"full=$1 work=$2 target=$3 other_programs=$4; set --; . scripts/dev/step.sh\n{step.run}"
        arguments = ["--full" * is_full, self.work, str(TARGET), OTHER_PROGRAMS]
        command = ["timeout", "-k", "15", str(limit), "nice", "-n", "10" if step.nice and not is_full else "0",
                   "bash", "-euo", "pipefail", "-c", script, step.name, *arguments]
        with log_of(step).open("w") as log:
            process = subprocess.Popen(command, cwd=ROOT, env=self.environment, stdout=log, stderr=log)
        self.jobs.append(Job(step, process, time.monotonic()))
        return True

    def watch(self, job: Job) -> None:
        took = time.monotonic() - job.begun
        if (code := job.process.poll()) is not None:
            self.jobs.remove(job)
            self.report(job.step, code, took)
        elif job.step.says and not IS_CI and took // PROGRESS_INTERVAL_S > job.reports:
            job.reports += 1
            say(f"{took:.0f} s: {progress(log_of(job.step).read_text(errors='replace'), job.process.pid)}")

    def skip(self, name: str, reason: str) -> None:
        self.skipped += 1
        print(f"skipped {name}: {reason}")

    def report(self, step: Step, code: int, took: float) -> None:
        log = log_of(step).read_text(errors="replace")
        lines = log.splitlines()
        if code == CANNOT_RUN:
            self.skip(step.name, "".join(lines[-1:]))
            return
        # The result of a slow step says something about this checkout only if the step ran on what was built from it just now.
        is_recorded = step.name in self.hashes and "build" in self.passed and not OTHER_PROGRAMS
        print(f"{'FAIL' if code else 'ok':5} {step.name:16} {took:8.1f} s")
        if code:
            self.failed += 1
            why = "was not done in its time" if code in TIMED_OUT else f"ended with code {code}"
            print(f"check: {step.name} {why}; its log is {log_of(step)} and ends with:")
            # What failed may be far up. A Rust test says why in the line after the one that names its place.
            causes = re.findall(r"(?m)^(?: *FAIL|test .* FAILED$|.*panicked at ).*(?:\n.*){0,2}", "\n".join(lines[:-12]))
            say(*"\n".join(causes).splitlines()[:60], *lines[-12:], self.checkout.forget(step.name) if is_recorded else "")
            return
        self.passed.add(step.name)
        if step.shows and self.size != "plain":
            say(*re.findall(step.shows, log)[-1:])
        left_out = Counter(re.findall(r"(?m)^skipped [^ \n]+: (.*)", log))
        self.skipped += left_out.total()
        for reason, count in left_out.items():
            print(f"skipped {count} in {step.name}: {reason}")
        if is_recorded:
            say("not recorded: it skipped tests" if left_out else self.checkout.record(step.name, self.hashes[step.name]))


def main() -> int:
    checkout = Checkout(ROOT)
    parser = argparse.ArgumentParser("scripts/check", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--all", action="store_true", help="run the fast steps and every slow step")
    parser.add_argument("--full", action="store_true", help="run every step with more seeds and faults, which takes hours")
    parser.add_argument("--list", action="store_true", help="print the name of every step, and run none")
    parser.add_argument("names", nargs="*", metavar="STEP", help=f"run only these: {' '.join(checkout.steps)}")
    options = parser.parse_intermixed_args()
    if unknown := set(options.names) - set(checkout.steps):
        parser.error(f"no step is called {min(unknown)}; --list prints the steps")
    if options.list:
        print(*checkout.steps, sep="\n")
        return 0
    size = "full" if options.full else "ci" if IS_CI or options.all or options.names else "plain"

    LOGS.mkdir(parents=True, exist_ok=True)
    with (LOGS / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            parser.error(f"another check runs in {LOGS}; wait for it, or set CARGO_TARGET_DIR")
        shutil.rmtree(LOGS / "tmp", ignore_errors=True)
        (LOGS / "tmp").mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="check.", dir=LOGS / "tmp", ignore_cleanup_errors=True) as work:
            check = Check(checkout, size, work)
            print(f"simulated seeds begin at {check.environment['THALWEG_FIRST_SEED']}")
            check.run(check.select(options.names, options.all))
    if size == "plain":
        print("Left to CI: linters, type checks, docs, the public API, musl, more seeds, clusters, failing disks, other clients "
              "and real Kafka.\nRun that before you send a change: CI=true scripts/check")
    print(f"{len(check.passed)} passed, {check.failed} failed" + (f", {check.skipped} skipped" if check.skipped else ""))
    return int(check.failed > 0)


if __name__ == "__main__":
    for ending in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(ending) != signal.SIG_IGN:
            signal.signal(ending, lambda number, _: sys.exit(128 + number))
    sys.exit(main())
