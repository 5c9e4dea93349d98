"""The checks besides the sequences: which exist in each size, and how they run beside each other."""

import os
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from system.harness.broker import HarnessError
from system.harness.expectation import expect
from system.harness.node import installed
from system.kafka4 import durability, feature_gate, stored_groups
from system.kafka4.agent import LIBRARIES, Agent
from system.kafka4.differential import comparison
from system.kafka4.scenarios import SCENARIOS, Stage
from system.kafka4.script import Script
from system.kafka4.single_broker import running
from system.kafka4.three_brokers import running_cluster

# A check gets a directory that does not exist yet, and may return figures for its line.
Check = Callable[[Path], str | None]


class Suite:
    def __init__(self, is_full: bool, patterns: list[str]) -> None:
        self.is_full, self.patterns = is_full, patterns
        self.sites = ("thalweg", "cluster", "kafka") if is_full else ("thalweg",)
        self.results: dict[str, bool] = {}
        self.agents: dict[str, Agent] = {}
        self.lock = threading.Lock()

    def is_chosen(self, name: str) -> bool:
        return not self.patterns or any(pattern in name for pattern in self.patterns)

    def checks(self) -> dict[str, Check]:
        checks: dict[str, Check] = {
            "batches.damaged": self.damaged_batches,
            "differential.sample": comparison.check_sample,
            "durability.cluster": partial(durability.failover, rounds=9 if self.is_full else 2),
            "durability.standalone": partial(durability.standalone, kind="thalweg", rounds=30 if self.is_full else 3),
            "features.thalweg_controller": partial(self.replace_kafka, kinds=("thalweg", "thalweg", "kafka")),
            "stored.parser": partial(stored_groups.through_the_parser, kind="thalweg"),
        }
        if self.is_full:
            checks |= {
                "differential.live": partial(comparison.check_live, count=2000),
                "features.kafka_controller": partial(self.replace_kafka, kinds=("kafka", "thalweg", "thalweg")),
                "stored.broker": stored_groups.through_the_broker,
                # The checks themselves must pass on Kafka.
                "stored.kafka": partial(stored_groups.through_the_parser, kind="kafka"),
                "durability.kafka": partial(durability.standalone, kind="kafka", rounds=1),
            }
        return {name: check for name, check in checks.items() if self.is_chosen(name)}

    def scenarios(self, site: str) -> dict[str, tuple[str, Callable[[Stage], None]]]:
        named = {
            f"clients.{site}.{library}.{scenario.__name__}": (library, scenario)
            for library in LIBRARIES
            for scenario in SCENARIOS
        }
        return {name: scenario for name, scenario in named.items() if self.is_chosen(name)}

    def names(self) -> list[str]:
        return [name for site in self.sites for name in self.scenarios(site)] + list(self.checks())

    def agent(self, library: str, home: Path) -> Agent:
        with self.lock:
            if library not in self.agents:
                self.agents[library] = Agent(library, home)
            return self.agents[library]

    def damaged_batches(self, home: Path) -> str:
        """In the clients' Python, which has the compression libraries."""
        first, count = int(os.environ.get("THALWEG_FIRST_SEED", 0)), 50_000 if self.is_full else 2000
        command = [*installed('"$python"'), "-B", "-m", "system.kafka4.batches", str(home), str(first), str(count)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        expect(done.returncode == 0, done.stdout[-4000:] + done.stderr[-2000:])
        return done.stdout.strip()

    def replace_kafka(self, home: Path, kinds: tuple[str, ...]) -> None:
        feature_gate.replace_kafka(home, kinds, self.agent("java", home.parent))

    def attempt(self, name: str, check: Callable[[], str | None]) -> None:
        began = time.monotonic()
        try:
            figures = check()
        except Exception as error:
            self.results[name] = False
            print(f"FAIL {name}: {error if isinstance(error, HarnessError) else traceback.format_exc()}", flush=True)
        else:
            self.results[name] = True
            print(f"ok   {name} ({time.monotonic() - began:.0f} s) {figures or ''}".rstrip(), flush=True)

    def run_scenarios(self, home: Path, site: str) -> None:
        """All scenarios at once, on one broker or cluster."""
        with ExitStack() as stack:
            if site == "cluster":
                addresses = stack.enter_context(running_cluster(home)).addresses
            else:
                single = stack.enter_context(running(home, site))
                Script(single.endpoint, "start-").start_coordinators()
                addresses = [single.address]
            pool = stack.enter_context(ThreadPoolExecutor(len(LIBRARIES) * len(SCENARIOS)))
            for name, (library, scenario) in self.scenarios(site).items():
                stage = Stage(self.agent(library, home.parent), addresses, name.replace(".", "-"))
                pool.submit(self.attempt, name, partial(scenario, stage))

    def run(self, home: Path) -> dict[str, bool]:
        """Returns whether each check has passed."""
        checks = self.checks() | {
            f"clients.{site}": partial(self.run_scenarios, site=site) for site in self.sites if self.scenarios(site)
        }
        try:
            with ThreadPoolExecutor(3) as pool:
                for name, check in checks.items():
                    pool.submit(self.attempt, name, partial(check, home / name.replace(".", "-")))
        finally:
            for agent in self.agents.values():
                agent.close()
        # The line of a site counts only if its brokers failed: its scenarios have lines of their own.
        sites = {f"clients.{site}" for site in self.sites}
        return {name: passed for name, passed in self.results.items() if not (passed and name in sites)}
