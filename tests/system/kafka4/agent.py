"""One process of a client library that runs many group members, so that one scenario serves all libraries.

A command is a line on its stdin: `ROLE NAME BOOTSTRAP GROUP TOPIC` starts a member, and `stop NAME` closes it. The roles:
    consumer, classic   consumes with that group protocol, and commits what it reads
    regex               as consumer; TOPIC is a regular expression
    transform           as consumer; copies each record to TOPIC-out in a transaction, after one that it aborts
    share               acknowledges a record as its value begins: accept, reject, release (once), poison (always release), renew

An event is a line on its stdout: NAME, and `assigned PARTITION`, `revoked PARTITION`, `record VALUE`, `delivery VALUE COUNT`,
`closed` or `error TEXT`.
"""

import subprocess
import threading
from pathlib import Path

from system.harness.node import installed
from system.kafka4.single_broker import java

HERE = Path(__file__).resolve().parent
LIBRARIES = ("java", "librdkafka", "franz")


def command_of(library: str) -> list[str]:
    python, franz = installed('"$python" "$franz"')
    return {"java": [*java(), str(HERE / "agents/Agent.java")], "librdkafka": [python, str(HERE / "agents/rdkafka_agent.py")],
            "franz": [franz, "agent"]}[library]


class Agent:
    """The process ends when its stdin closes, so it never outlives this one."""

    def __init__(self, library: str, home: Path) -> None:
        self.library = library
        with (home / f"{library}.log").open("ab") as log:
            self.process = subprocess.Popen(command_of(library), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
                                            text=True, bufsize=1)
        self.events: list[list[str]] = []
        self.lock = threading.Lock()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            self.events.append(line.split())

    def send(self, *words: str) -> None:
        assert self.process.stdin
        with self.lock:
            self.process.stdin.write(" ".join(words) + "\n")

    def events_of(self, prefix: str) -> list[list[str]]:
        """The events so far of the members whose names begin with `prefix`, in their order."""
        return [event for event in self.events[:] if event[0].startswith(prefix)]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
