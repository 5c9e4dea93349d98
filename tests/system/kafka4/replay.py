"""Runs the sequences against a broker, and compares their transcripts with those of Kafka 4.4.0 in recorded/.

A sequence is a function `test_NAME(s)` in sequences/test_FILE.py, and is called FILE.NAME. It runs on the profile `plain`, unless
its module's `PROFILES` names another.
"""

import difflib
import importlib
import re
import secrets
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from system.harness.broker import HarnessError
from system.kafka4.differences import DIFFERENCES
from system.kafka4.script import Script
from system.kafka4.single_broker import Endpoint, running

HERE = Path(__file__).resolve().parent
SLOW_S = 18
Transcripts = dict[str, list[str]]


@dataclass(frozen=True)
class Sequence:
    name: str
    profile: str
    function: Callable[[Script], None]


def sequences(patterns: Iterable[str] = ()) -> list[Sequence]:
    """Those whose names contain one of the patterns; all if there is none."""
    found = []
    for path in sorted(HERE.glob("sequences/test_*.py")):
        module = importlib.import_module(f"system.kafka4.sequences.{path.stem}")
        for name, function in vars(module).items():
            if name.startswith("test_"):
                profile = getattr(module, "PROFILES", {}).get(function, "plain")
                found.append(Sequence(f"{path.stem.removeprefix('test_')}.{name.removeprefix('test_')}", profile, function))
    return [sequence for sequence in found if not patterns or any(pattern in sequence.name for pattern in patterns)]


def transcribe(sequence: Sequence, endpoint: Endpoint) -> list[str]:
    script = Script(endpoint, f"k{secrets.token_hex(4)}-")
    began = time.monotonic()
    try:
        sequence.function(script)
    except (HarnessError, OSError, LookupError, TypeError, ValueError) as error:
        script.lines.append(f"! {type(error).__name__}: {error}")
    finally:
        script.close()
    if (took := time.monotonic() - began) > SLOW_S:
        print(f"note: {sequence.name} took {took:.0f} s", flush=True)
    return script.lines


def run_on(endpoint: Endpoint, chosen: list[Sequence]) -> Transcripts:
    script = Script(endpoint, "start-")
    script.start_coordinators()
    script.close()
    with ThreadPoolExecutor(24) as pool:
        return dict(zip((each.name for each in chosen), pool.map(lambda each: transcribe(each, endpoint), chosen), strict=True))


def run(home: Path, kind: str, chosen: list[Sequence]) -> Transcripts:
    """Starts a broker for each profile. Those of Kafka run one after the other, as each keeps the machine busy."""
    def run_profile(profile: str) -> Transcripts:
        with running(home / f"{kind}-{profile}", kind, profile) as single:
            return run_on(single.endpoint, [sequence for sequence in chosen if sequence.profile == profile])

    with ThreadPoolExecutor(1 if kind == "kafka" else 4) as pool:
        parts = list(pool.map(run_profile, sorted({sequence.profile for sequence in chosen})))
    return {name: lines for part in parts for name, lines in part.items()}


def recorded() -> Transcripts:
    text = "".join(path.read_text(encoding="utf-8") for path in sorted(HERE.glob("recorded/*.txt")))
    sections = [section.strip().splitlines() for section in re.split(r"(?m)^== ", text)[1:]]
    return {name: lines for name, *lines in sections}


def record(transcripts: Transcripts, known: list[str]) -> None:
    """Replaces these transcripts, unless they broke off, and drops those of the same files that are no longer `known`."""
    merged = recorded() | {name: lines for name, lines in transcripts.items() if not lines[-1].startswith("!")}
    for file in {name.partition(".")[0] for name in transcripts}:
        names = [name for name in known if name.startswith(f"{file}.") and name in merged]
        text = "\n".join("\n".join([f"== {name}", *merged[name], ""]) for name in names)
        (HERE / "recorded" / f"{file}.txt").write_text(text, encoding="utf-8")


def expected_of_thalweg(name: str, lines: list[str]) -> list[str]:
    """Kafka's transcript with the deliberate differences applied."""
    text = "\n".join(lines)
    for difference in DIFFERENCES:
        if name in difference.sequences:
            text, count = re.subn(difference.kafka, difference.thalweg, text, flags=re.MULTILINE)
            if not count:
                text += f"\n! this entry of differences.py matches nothing: {difference.reason}"
    return text.splitlines()


def compare(expected: Transcripts, actual: Transcripts, kind: str) -> list[str]:
    """Prints each difference after its request, and returns the names of the transcripts that differ."""
    failed = []
    for name, lines in actual.items():
        wanted = expected.get(name, ["! nothing is recorded; run tests/run kafka4 --record"])
        has_race = any(each.is_race and name in each.sequences for each in DIFFERENCES)
        if kind == "thalweg" or (has_race and lines != wanted):
            wanted = expected_of_thalweg(name, wanted)
        if lines != wanted:
            failed.append(name)
            changes = list(difflib.unified_diff(wanted, lines, n=1, lineterm=""))[2:]
            print("\n".join([f"FAIL {name} (- expected, + {kind})", *(f"  {line}" for line in changes)]), flush=True)
    return failed
