"""A load with a ledger, and a watch for partitions below their minimum."""

import re
import threading

from system.harness.broker import Load, last_line
from system.harness.shell import expect
from system.kubernetes.cluster import DEADLINE_S, Namespace
from system.kubernetes.pod import Pod, fetch

TOPIC = "orders"
# The gauges could miss a short gap, but the counter cannot.
SHORTAGE = re.compile(r"^(thalweg_(?:under_min_isr_partitions|refused_partitions_total\{.*NOT_ENOUGH_REPLICAS.*\})) [1-9]",
                      re.MULTILINE)


def metrics(pod: Pod) -> str:
    return fetch(pod.interface.address, 9405, "/metrics") or ""


def gauge(pod: Pod, name: str) -> int | None:
    found = re.search(rf"^thalweg_{name} (\d+)$", metrics(pod), re.MULTILINE)
    return int(found[1]) if found else None


class Traffic:
    def __init__(self, namespace: Namespace) -> None:
        self.namespace, self.ledger, self.checked_bytes = namespace, namespace.home / "ledger", 0
        self.shortages: set[str] = set()
        self.ended = threading.Event()
        namespace.tool(f"topics --create --topic {TOPIC} --partitions 8")
        _, bootstrap, *login = namespace.client
        self.load = Load(bootstrap, namespace.home / "load.log", *login, "--topic", TOPIC, "--rate", "100/s",
                         "--record-size", "200B", "--warmup", "0s", "--duration", "1800s", "--drain", "60s", "--idempotent",
                         "--verify", "--ledger", self.ledger)
        threading.Thread(target=self.watch, daemon=True).start()

    def watch(self) -> None:
        while not self.ended.wait(1):
            for pod in self.namespace.brokers():
                if pod.is_running:
                    self.shortages |= {f"{pod.name}: {name}" for name in SHORTAGE.findall(metrics(pod))}

    def check(self) -> None:
        def has_grown() -> bool:
            expect("the load goes on", self.load.process.poll() is None, last_line(self.load.log))
            return self.ledger.exists() and self.ledger.stat().st_size > self.checked_bytes

        self.namespace.await_true("records are acknowledged", has_grown)
        self.checked_bytes = self.ledger.stat().st_size
        expect("no partition has been below its minimum", not self.shortages, self.shortages)

    def verify(self) -> str:
        """Ends the load, but not the watch."""
        self.load.interrupt()
        code = self.load.wait(DEADLINE_S)
        verified = re.findall(r"^verified +ok: ([1-9].*)$", self.load.log.read_text(), re.MULTILINE)
        expect("every acknowledged record is there", code == 0 and bool(verified), f"exit code {code}, see {self.load.log}")
        return str(verified[0])
