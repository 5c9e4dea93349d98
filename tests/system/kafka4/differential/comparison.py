"""Runs seeds on a broker, stores Kafka's responses, and compares Thalweg's with them."""

import multiprocessing
import re
import secrets
from collections import Counter, defaultdict
from collections.abc import Collection
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from itertools import zip_longest
from pathlib import Path

from system.harness.broker import HarnessError
from system.kafka4.differential.sequence import transcribe
from system.kafka4.differential.session import PARTITIONS, SHARED_TOPIC, Situation, Step
from system.kafka4.rendering import ERRORS
from system.kafka4.script import Script
from system.kafka4.single_broker import Endpoint, Settings, running

SAMPLE = Path(__file__).with_name("kafka-4.4.0.txt")
# The last one has a stray batch.
SAMPLE_SEEDS = (*range(30), 79)
# The sequences mostly wait, for timeouts and for the disk. The codec is slow, so several processes share them.
PROCESSES, THREADS = 4, 10
SETTINGS: Settings = {"transaction.abort.timed.out.transaction.cleanup.interval.ms": 200,
                      "log.segment.delete.delay.ms": 1000, "log.index.size.max.bytes": 4096,
                      # The expiry check deletes every group without offsets, also in the middle of a sequence.
                      "offsets.retention.check.interval.ms": 86_400_000}
Responses = dict[int, list[str]]


@dataclass(frozen=True)
class Difference:
    """A difference that docs/kafka.md or docs/internals/protocol-notes.md explains."""

    situation: Situation
    # Regular expressions for the response about one partition.
    kafka: str
    thalweg: str
    # The brokers are then in different states, so the rest of the sequence is not compared.
    diverges: bool = False
    # The sample need not show it: it depends on Kafka's timing, or few seeds in thousands have it.
    is_rare: bool = False


DIFFERENCES = [
    Difference(Situation.STRAY_BATCH, "!45", r"\d+", diverges=True),
    Difference(Situation.STRAY_THEN_NON_TRANSACTIONAL, "!45", "!48", is_rare=True),
    Difference(Situation.ENDED_IN_VERSION_1, r"p\d+/\d+|!48", "!90", diverges=True, is_rare=True),
    Difference(Situation.WRONG_EPOCH_STORED, "stuck", ".*", diverges=True, is_rare=True),
    Difference(Situation.LAST_OFFSET_DELETED, "ok", "!69"),
    Difference(Situation.KNOWS_ABORTABLE, "!48", "!120", is_rare=True),
    Difference(Situation.LACKS_ABORTABLE, "!120", "!48", is_rare=True),
]


def explain(kafka: str, step: Step) -> set[Difference]:
    """The listed differences that turn Kafka's response into the step's; none if anything else differs too."""
    (theirs, _, their_state), (ours, _, our_state) = kafka.partition(" "), step.response.partition(" ")
    found: set[Difference] = set()
    for their_part, our_part in zip_longest(theirs.split(","), ours.split(","), fillvalue=""):
        matching = {each for each in DIFFERENCES if each.situation in step.situations
                    and re.fullmatch(each.kafka, their_part) and re.fullmatch(each.thalweg, our_part)}
        if their_part != our_part and not matching:
            return set()
        found |= matching
    return found if their_state == our_state or kafka == "stuck" else set()


def run_share(endpoint: Endpoint, shared_topic_id: bytes, seeds: list[int]) -> dict[int, list[Step]]:
    with ThreadPoolExecutor(THREADS) as pool:
        return dict(zip(seeds, pool.map(partial(transcribe, endpoint, shared_topic_id), seeds), strict=True))


def run(home: Path, kind: str, seeds: Collection[int]) -> dict[int, list[Step]]:
    with running(home / kind, kind, more=SETTINGS) as single:
        script = Script(single.endpoint, "")
        script.start_coordinators()
        script.topic(SHARED_TOPIC, len(PARTITIONS))
        # A Produce that finds a coordinator loading is not retried, so this waits for all of them.
        script.prepare("ListTransactions", 0)
        script.prepare("ListGroups", 4)
        script.close()
        shares = [list(seeds)[first::PROCESSES] for first in range(PROCESSES)]
        with ProcessPoolExecutor(PROCESSES, multiprocessing.get_context("spawn")) as pool:
            parts = pool.map(partial(run_share, single.endpoint, script.ids[SHARED_TOPIC]), filter(None, shares))
            return dict(sorted(item for part in parts for item in part.items()))


def ask_kafka(home: Path, seeds: Collection[int]) -> Responses:
    transcripts = run(home, "kafka", seeds)
    for seed, steps in transcripts.items():
        if steps[-1].request == "Failure":
            raise HarnessError(f"seed {seed} failed on Kafka:\n{show(steps)}")
    return {seed: [step.response for step in steps] for seed, steps in transcripts.items()}


def load(path: Path) -> Responses:
    """A line has a seed and its responses, separated by semicolons."""
    lines = (line.split(";") for line in path.read_text(encoding="utf-8").splitlines())
    return {int(seed): responses for seed, *responses in lines}


def store(path: Path, responses: Responses) -> None:
    path.write_text("".join(f"{seed};{';'.join(responses[seed])}\n" for seed in sorted(responses)), encoding="utf-8")


def spelled(response: str) -> str:
    return re.sub(r"!(-?\d+)", lambda code: ERRORS.get(int(code[1]), code[0]), response)


def show(steps: list[Step]) -> str:
    return "\n".join(f"{number:4} {step.request} -> {spelled(step.response)}" for number, step in enumerate(steps))


class Comparison:
    def __init__(self, expected: Responses, actual: dict[int, list[Step]]) -> None:
        self.failures: dict[int, str] = {}
        self.listed: Counter[str] = Counter()
        # How many of each request's equal responses had each error code.
        self.codes: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.sequences, self.steps = len(actual), 0
        for seed, steps in actual.items():
            self.compare(seed, expected[seed], steps)

    def compare(self, seed: int, responses: list[str], steps: list[Step]) -> None:
        for number, (kafka, step) in enumerate(zip_longest(responses, steps)):
            if step is not None and kafka == step.response:
                self.steps += 1
                self.codes[step.request.split()[0]].update(set(re.findall(r"!-?\d+", kafka)) or {"NONE"})
                continue
            differences = explain(kafka, step) if kafka and step else set()
            if not differences:
                self.failures[seed] = f"{show(steps[:number + 1])}\n     but Kafka -> {spelled(kafka or 'no further step')}"
                return
            self.listed.update(each.situation.name for each in differences)
            if any(each.diverges for each in differences):
                return

    def summary(self) -> str:
        return (f"{self.sequences} sequences, {self.steps} equal responses, {self.listed.total()} listed differences, "
                f"{len(self.failures)} others")

    def coverage(self) -> str:
        rows = sorted(self.codes.items()) + [("listed differences", self.listed)]
        return "\n".join(f"{name}: " + ", ".join(f"{spelled(code)} {count}" for code, count in counts.most_common())
                         for name, counts in rows)

    def check(self) -> str:
        """Returns the summary, or raises an error with the end of the first sequence that differs."""
        for seed, transcript in self.failures.items():
            end = "\n".join(transcript.splitlines()[-12:])
            raise HarnessError(f"{self.summary()}, in the seeds {list(self.failures)[:20]}\n{end}\n"
                               f"replay: tests/run kafka4-differential --first-seed {seed} --seeds 1")
        return self.summary()


def check_sample(home: Path) -> str:
    """Thalweg against the recorded responses."""
    expected, actual = load(SAMPLE), run(home, "thalweg", SAMPLE_SEEDS)
    comparison = Comparison(expected, actual)
    summary = comparison.check()
    certain = [each.situation for each in DIFFERENCES if not each.is_rare]
    if unused := [situation.value for situation in certain if not comparison.listed[situation.name]]:
        raise HarnessError(f"the sample does not show these listed differences: {unused}")
    check_that_it_can_fail(actual)
    return summary


def check_that_it_can_fail(actual: dict[int, list[Step]]) -> None:
    """A missing or additional response must be reported, and so must a wrong one where a listed difference may occur."""
    for seed, steps in actual.items():
        responses = [step.response for step in steps]
        wrong = [[*responses[:number], "!-1", *responses[number + 1:]] for number, step in enumerate(steps)
                 if step.situations]
        for altered in (*wrong, responses[:-1], [*responses, "ok"]):
            if not Comparison({seed: altered}, {seed: steps}).failures:
                raise HarnessError(f"seed {seed}: the comparison misses an altered response in {altered}")


def check_live(home: Path, count: int) -> str:
    """Thalweg against a Kafka broker, on new seeds."""
    first = secrets.randbelow(1 << 30)
    seeds = range(first, first + count)
    return Comparison(ask_kafka(home, seeds), run(home, "thalweg", seeds)).check()
