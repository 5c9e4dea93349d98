"""A broker on a real etcd, for the tests of docs/etcd.md."""

import json
import urllib.request
from contextlib import suppress
from pathlib import Path

from system.harness.broker import ROOT, free_port
from system.harness.etcd import ROOT_PASSWORD, Etcd
from system.harness.node import Standalone
from system.harness.shell import eventually, expect, shell, shell_environment

PAGE = ROOT / "docs/etcd.md"


class Observed(Standalone):
    """A broker, and what an operator sees of it."""

    def __init__(self, home: Path, etcd: Etcd, settings: dict[str, object], protocol: str = "PLAINTEXT") -> None:
        port, self.home, self.metrics = free_port(), home, f"127.0.0.1:{free_port()}"
        listener = f"{protocol}://127.0.0.1:{port}"
        super().__init__(home, port, {"broker.id": 1, "log.dirs": home / "data", "num.shards": 1,
                                      "metrics.listener": self.metrics, "listeners": listener, **settings})
        self.environment = {name: value for name, value in shell_environment().items() if not name.startswith("ETCDCTL_")}
        self.environment["PATH"] = f"{etcd.programs}:{self.environment['PATH']}"
        # The manual's commands then use it, and so the harness can log in as root.
        (home / "root.password").write_text(ROOT_PASSWORD + "\n", encoding="utf-8")

    def shell(self, commands: str, code: int = 0) -> str:
        return shell(commands, self.home, self.environment, code)

    def doctor(self, label: str, words: str, *overrides: str) -> None:
        options = "".join(f" --override {one}" for one in overrides)
        said = self.shell(f"thalweg doctor --config server.properties{options}", {"FAULT": 1, "unknown": 2}.get(label, 0))
        is_said = any(line.startswith(label) and words in line for line in said.splitlines())
        expect(f"the doctor says {label}: {words}", is_said, said)
        expect("the doctor does not wait for the running broker's address", "has not confirmed" not in said, said)
        expect("the doctor shows no password", "-secret" not in said, said)

    def get(self, path: str) -> str:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.metrics}{path}", timeout=30) as response:
            return str(response.read().decode())

    def is_ready(self) -> bool:
        self.check()
        with suppress(OSError):
            return bool(self.get("/readyz"))
        return False

    def await_metric(self, series: str, value: int) -> None:
        def has_value() -> bool:
            self.check()
            with suppress(OSError):
                return f"\nthalweg_etcd_{series} {value}\n" in self.get("/metrics")
            return False

        eventually(f"thalweg_etcd_{series} is {value}", has_value)

    def await_state(self, *states: str) -> None:
        eventually(f"the status page says one of {states}", lambda: json.loads(self.get("/status.json"))["state"] in states)
