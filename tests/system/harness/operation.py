"""A cluster on etcd or ZooKeeper that is operated with `thalweg`, while a load generator keeps a ledger."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Set
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from system.harness import wire
from system.harness.broker import ROOT, HarnessError, Load, last_line, program
from system.harness.cluster import Cluster
from system.harness.expectation import await_true
from system.harness.node import Broker, Client
from system.harness.shell import DEADLINE_S, expect
from system.harness.store import Store, members
from system.harness.view import View, look


class OperatedCluster(Cluster[Broker]):
    """Commands and their output are appended to `commands.log`."""

    def __init__(self, home: Path, brokers: list[Broker], store: Store) -> None:
        super().__init__(home, brokers, members(store))
        self.store, self.by_id = store, {broker.id: broker for broker in brokers}
        (home / "bin").mkdir()
        (home / "bin/thalweg").symlink_to(Path(program("thalweg")).resolve())

    @property
    def bootstrap(self) -> str:
        return ",".join(broker.address for broker in self.present())

    def await_all(self, what: str, met: Callable[[View], bool], topic: str | None = None) -> View:
        """Waits until every running broker's metadata meets the condition at the same time."""
        first, *others = self.present()
        return self.await_view(what, DEADLINE_S, lambda view: met(view) and all(
            (seen := look(broker, topic)) and met(seen) for broker in others), first, topic)

    def await_members(self) -> View:
        ids = {broker.id for broker in self.present()}
        return self.await_all(f"the brokers are {ids}", lambda view: view.brokers == ids and view.controller in ids)

    def start(self, *numbers: int) -> None:
        for number in numbers:
            self.by_id[number].start()
        self.await_members()

    def stop(self, number: int) -> None:
        self.by_id[number].stop()
        self.await_members()

    def kill(self, *numbers: int) -> None:
        for number in numbers:
            self.by_id[number].kill()
        self.await_members()

    def shell(self, commands: str) -> list[str]:
        path = f"{ROOT / 'scripts'}:{self.home / 'bin'}:{os.environ['PATH']}"
        variables = [f"PATH={path}", f"THALWEG={self.home / 'bin/thalweg'}", f"BOOTSTRAP={self.bootstrap}"]
        return ["env", *variables, "bash", "-ec", commands]

    def attempt(self, commands: str) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(self.shell(commands), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              timeout=DEADLINE_S, check=False)
        with (self.home / "commands.log").open("a", encoding="utf-8") as log:
            log.write(f"$ {commands.strip()}\n{done.stdout}")
        return done

    def run(self, commands: str, prints: str = "", code: int = 0) -> str:
        done = self.attempt(commands)
        expect(f"`{commands.strip()}` exits with {code} and prints {prints!r}", done.returncode == code and prints in done.stdout,
               f"exit code {done.returncode}, {done.stdout}")
        return done.stdout

    def tool(self, line: str, prints: str = "", code: int = 0) -> str:
        return self.run(f"thalweg {line} --bootstrap-server $BOOTSTRAP", prints, code)

    def start_tool(self, line: str) -> Client:
        client = Client(line, self.shell(f"exec thalweg {line} --bootstrap-server $BOOTSTRAP"), self.home / "background.log")
        self.servers.append(client)
        client.start()
        return client

    def balancer(self) -> Any:
        """The balancer's status."""
        return json.loads(self.tool("balancer --json").splitlines()[-1])

    @contextmanager
    def under_load(self, topic: str) -> Iterator[Callable[[], None]]:
        """Produces during the block, and then expects each acknowledged record exactly once.

        The rate is too low for the planner to place leaders by their traffic. It yields a function that waits until more records
        are acknowledged.
        """
        ledger = self.home / "ledger"
        load = Load(self.bootstrap, self.home / "load.log", "--topic", topic, "--rate", "200/s", "--record-size", "200B",
                    "--warmup", "0s", "--duration", "3600s", "--drain", "60s", "--idempotent", "--verify", "--ledger", ledger)

        def acknowledged() -> int:
            return ledger.stat().st_size if ledger.exists() else 0

        def await_progress() -> None:
            before = acknowledged()
            await_true("more records are acknowledged", lambda: acknowledged() > before, lambda: last_line(load.log))

        try:
            yield await_progress
            load.interrupt()
            code = load.wait(DEADLINE_S)
        finally:
            load.discard()
        verified = re.search(r"^verified +ok: ([1-9].*)$", load.log.read_text(encoding="utf-8"), re.MULTILINE)
        if code or not verified:
            raise HarnessError(f"the load generator exited with code {code} or did not find every record, see {load.log}")
        self.say(verified[1])


def is_even(brokers: Set[int]) -> Callable[[View], bool]:
    """Three replicas each, all in sync, and equal shares of replicas and leaders."""
    def is_met(view: View) -> bool:
        replicas = Counter(broker for partition in view.partitions for broker in partition.replicas)
        leaders = Counter(partition.leader for partition in view.partitions)
        return is_settled(brokers)(view) and all(
            set(counts) == brokers and max(counts.values()) - min(counts.values()) <= 1 for counts in (replicas, leaders))
    return is_met


def is_settled(brokers: Set[int]) -> Callable[[View], bool]:
    return lambda view: is_replicated(brokers)(view) and all(one.leader == one.order[0] for one in view.partitions)


def is_replicated(brokers: Set[int]) -> Callable[[View], bool]:
    return lambda view: bool(view.partitions) and all(
        len(one.replicas) == 3 and one.in_sync == one.replicas <= brokers for one in view.partitions)


def run_program(name: str, test: Callable[[Path, ExitStack], None], *, keep: bool) -> int:
    """Runs `test` in a directory that is kept after a failure, and returns the exit code."""
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    home = Path(tempfile.mkdtemp(prefix=f"thalweg-{name}."))
    try:
        with ExitStack() as cleanup:
            test(home, cleanup)
        return 0
    except (HarnessError, subprocess.TimeoutExpired, OSError, wire.Closed) as error:
        print(f"{name}: {error}", file=sys.stderr)
        keep = True
        return 1
    finally:
        if keep:
            print(f"data and logs are in {home}")
        else:
            shutil.rmtree(home)
