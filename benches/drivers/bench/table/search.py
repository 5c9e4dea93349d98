"""The highest rate of an application under a latency limit, found by the load generator's own search."""

import json
import shutil

from system.harness import broker
from system.harness.broker import HarnessError, program

from . import keyed, targets
from .measure import Window
from .report import Metrics
from .servers import Cluster
from .testbed import DURABILITIES, Subject

END_TO_END_P99_MS = 50
# The search has at most 25 runs, and each creates a topic.
TIMEOUT_S = 600
# The producers and the consumer of `keyed.application`.
APPLICATION = ("--set", "keyed=true", "--set", "idempotent=true", "--set", "linger=5ms", "--set", "fetch-max-bytes=50MiB",
               "--producers", 4, "--in-flight", 5, "--batch-bytes", "16KiB", "--consumers", 1,
               "--record-size", keyed.APPLICATION_RECORD_BYTES)


def replicated_rate(subject: Subject, window: Window) -> Metrics:
    """The rate is 0 if no probe has met the limit."""
    out, log = subject.bed.work / f"search-{next(subject.bed.numbers)}", subject.bed.work / "search.log"
    command = [program("thalweg-loadgen"), "sweep", "--bootstrap-server", subject.server.bootstrap, "--out", out, *APPLICATION,
               "--partitions", subject.layouts[0].partitions, "--replication-factor", Cluster.REPLICAS,
               "--topic-config", "min.insync.replicas=2", "--durability", DURABILITIES[subject.column]["durability"],
               "--search-max", "--end-to-end-p99-max", f"{END_TO_END_P99_MS}ms", "--repeats", 1,
               "--warmup", f"{window.run_in_s * 1000:.0f}ms", "--duration", f"{window.seconds * 1000:.0f}ms"]
    sweep = broker.spawn(list(map(str, command)), log, subject.load_cpus)
    try:
        sweep.wait(TIMEOUT_S)
        result = next(out.glob("results/*.json"), None)
        if result is None:
            raise HarnessError(f"the search has no result: {broker.last_line(log)}")
        search = json.loads(result.read_text(encoding="utf-8"))["search"]
        return {targets.RECORD_RATE: search["sustained_records_per_second"] / 1000}
    finally:
        sweep.kill()
        sweep.wait()
        shutil.rmtree(out, ignore_errors=True)
