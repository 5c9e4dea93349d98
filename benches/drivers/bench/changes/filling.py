"""What it costs to fill a fourth broker: the bytes that the balancer copies, and the producers' latency meanwhile."""

import argparse
import json
import os
import time
from pathlib import Path
from typing import Any

from bench.changes.cluster import ANY_DISK, BROKERS, DEADLINE_S, IdleCluster, on_store
from system.harness import broker
from system.harness.broker import HarnessError, Load
from system.harness.etcd import Etcd
from system.harness.operation import is_settled
from system.harness.view import View, create_topic
from system.kafka_metrics.exporter import scrape

TOPIC, PARTITIONS, REPLICAS = "orders", 24, 3
SHARE = REPLICAS / (BROKERS + 1)
WARMUP_S = 2
# The brokers' flushes of the first load would otherwise raise the p99 that the fill is compared with.
SETTLE_S = 10
PRELOAD_MB_S = 20
COPIED_TARGET, P99_TARGET = 1.2, 2.0
SETTINGS = ANY_DISK | {"min.insync.replicas": 2, "balancer.settle.ms": 1000, "metrics.kafka.names.enable": "true"}


def balancer(cluster: IdleCluster, action: str) -> Any:
    return json.loads(cluster.tool("balancer", action, "--json"))


def traffic(cluster: IdleCluster) -> tuple[float, float]:
    """The bytes that producers have written so far, and those that brokers have fetched beyond the followers' copies of them."""
    pages = [scrape(one.metrics_address) for one in cluster.present()]
    produced, fetched = (sum(page[f"kafka_server_brokertopicmetrics_{name}_total"] for page in pages)
                         for name in ("bytesin", "replicationbytesin"))
    return produced, fetched - (REPLICAS - 1) * produced


def load(rate_mb_s: float, warmup_s: float, duration_s: float) -> list[str]:
    return ["--topic", TOPIC, "--idempotent", "--rate", f"{rate_mb_s}MB/s", "--warmup", f"{warmup_s}s", "--duration",
            f"{duration_s}s"]


def p99_ms(report: Any) -> float:
    return float(report["result"]["latencies"]["latency"]["p99"]) / 1000


def fill(cluster: IdleCluster, rate_mb_s: float) -> tuple[float, float]:
    """Lets the balancer work under load. Returns the seconds that it took, and the producers' p99 in ms."""
    def is_filled(view: View) -> bool:
        held = sum(BROKERS + 1 in one.replicas for one in view.partitions)
        return held >= PARTITIONS * SHARE and is_settled(view.brokers)(view) and balancer(cluster, "status")["phase"] == "steady"

    report = cluster.home / "during.json"
    producer = Load(cluster.addresses[0], cluster.home / "load.log", *load(rate_mb_s, WARMUP_S, DEADLINE_S), "--json", report)
    try:
        time.sleep(WARMUP_S)
        began = time.monotonic()
        balancer(cluster, "resume")
        cluster.await_view("the broker is filled", DEADLINE_S, is_filled, cluster.brokers[0], TOPIC, poll_s=0.5)
        seconds = time.monotonic() - began
        producer.interrupt()
        if code := producer.wait(DEADLINE_S):
            raise HarnessError(f"the load generator exited with code {code}")
    finally:
        producer.discard()
    return seconds, p99_ms(json.loads(report.read_text(encoding="utf-8")))


def measure(options: argparse.Namespace, home: Path) -> str:
    def produce(rate_mb_s: float, warmup_s: float, duration_s: float) -> Any:
        return broker.measure(cluster.addresses[0], home / "load.log", home / "report.json",
                              *load(rate_mb_s, warmup_s, duration_s), timeout_s=DEADLINE_S)

    limit = {"balancer.max.bytes.per.second": options.limit << 20} if options.limit else {}
    with on_store(home, Etcd(home, 1, options.etcd_version), SETTINGS | limit, spares=1) as cluster:
        create_topic(cluster.controller(), TOPIC, PARTITIONS, REPLICAS, {})
        cluster.await_isrs(PARTITIONS)
        balancer(cluster, "pause")
        produce(PRELOAD_MB_S, 0, options.megabytes / PRELOAD_MB_S)
        cluster.brokers[-1].start()
        cluster.await_isrs(PARTITIONS)
        os.sync()
        time.sleep(SETTLE_S)
        before_ms = p99_ms(produce(options.rate, WARMUP_S, options.seconds))
        stored, copied_before = traffic(cluster)
        seconds, during_ms = fill(cluster, options.rate)
        minimum, copied = stored * SHARE, traffic(cluster)[1] - copied_before

    def verdict(ratio: float, target: float) -> str:
        return f"{ratio:.2f}, {'met' if ratio <= target else '**missed**'}"

    return (f"| duration | minimum | copied | ratio, at most {COPIED_TARGET} | p99 before | p99 during | "
            f"ratio, at most {P99_TARGET} |\n"
            f"|{'--:|' * 7}\n"
            f"| {seconds:.0f} s | {minimum / 1e6:.0f} MB | {copied / 1e6:.0f} MB | {verdict(copied / minimum, COPIED_TARGET)} | "
            f"{before_ms:.1f} ms | {during_ms:.1f} ms | {verdict(during_ms / before_ms, P99_TARGET)} |")
