"""A member of a share group, which must receive every acknowledged record at least once."""

import re
import signal
from pathlib import Path

from system.harness.broker import HarnessError, program
from system.harness.expectation import await_true
from system.harness.keys import must
from system.harness.node import Client

GROUP = "sharers"
RECEIVED = re.compile(r"^Partition:(\d+)\tOffset:(\d+)", re.MULTILINE)


class Sharer(Client):
    def __init__(self, bootstrap: str, topic: str, ledger: Path) -> None:
        self.ledger, self.group = ledger, ["--bootstrap-server", bootstrap, "--group", GROUP]
        printed = [f"--formatter-property=print.{part}" for part in ("partition=true", "offset=true", "value=false")]
        command = [program("thalweg"), "console-share-consumer", *self.group, "--topic", topic, *printed]
        super().__init__("the share group", command, ledger.with_name("share-group.log"))

    def start(self) -> None:
        must(program("thalweg"), "configs", *self.group, "--alter", "--add-config",
             "share.auto.offset.reset=earliest,share.record.lock.duration.ms=15000")
        super().start()

    def missing(self) -> list[tuple[str, str]]:
        self.check()
        lines = map(str.split, self.ledger.read_text(encoding="ascii").splitlines())
        return sorted({(partition, offset) for partition, offset, _ in lines if offset != "-1"} - set(self.received()))

    def received(self) -> list[tuple[str, str]]:
        return RECEIVED.findall(self.logged())

    def ask_to_stop(self) -> None:
        """The producer must have ended."""
        await_true("the share group has every record", lambda: not self.missing(), lambda: self.missing()[:10])
        super().ask_to_stop()

    def check(self) -> None:
        """Like Kafka's tool, it exits with the code of the signal."""
        if self.process is not None and self.process.poll() not in (None, 128 + signal.SIGTERM):
            raise HarnessError(f"{self.name} exited with code {self.process.returncode}: {super().said}")

    @property
    def said(self) -> str:
        return f"a share group received all {len(set(self.received()))} records, in {len(self.received())} deliveries"
