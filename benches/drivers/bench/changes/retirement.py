"""What etcd does while `thalweg decommission` moves the replicas of a broker."""

import argparse
import base64
import json
import re
import subprocess
import time
from dataclasses import astuple, dataclass
from pathlib import Path

from bench.changes.cluster import DEADLINE_S, on_store
from bench.commits import cpu_seconds
from system.harness.broker import HarnessError, program
from system.harness.etcd import PREFIX, Etcd, Member
from system.harness.view import create_topic

TOPIC, REPLICAS = "wide", 2


@dataclass
class Usage:
    cpu_seconds: float
    reads: float
    writes: float
    topic_versions: float
    database_bytes: float

    @classmethod
    def of(cls, member: Member) -> Usage:
        page = member.get("/metrics")
        key = base64.b64encode(f"{PREFIX}/brokers/topics//{TOPIC}".encode()).decode()
        node = member.get("/v3/kv/range", {"key": key, "keys_only": True})
        if not (page and node and member.process):
            raise HarnessError(f"{member.name} does not respond")

        def metric(name: str) -> float:
            if not (found := re.search(rf"^etcd_(?:debugging_)?mvcc_{name} (\S+)", page, re.MULTILINE)):
                raise HarnessError(f"{member.name} has no metric etcd_mvcc_{name}")
            return float(found[1])

        return cls(cpu_seconds(member.process.pid), metric("range_total"), metric("put_total"),
                   int(json.loads(node)["kvs"][0]["version"]), metric("db_total_size_in_use_in_bytes"))

    def since(self, before: Usage) -> Usage:
        return Usage(*(now - then for now, then in zip(astuple(self), astuple(before), strict=True)))


def measure(options: argparse.Namespace, home: Path) -> str:
    etcd = Etcd(home, 1, options.etcd_version)
    with on_store(home, etcd) as cluster:
        controller = cluster.controller()
        create_topic(controller, TOPIC, options.partitions, REPLICAS, {})
        cluster.await_isrs(options.partitions)
        retired = next(broker for broker in cluster.brokers if broker is not controller)
        moves = sum(retired.id in one.replicas for one in cluster.wait("the topic is known", bool).partitions)
        command = [program("thalweg"), "decommission", str(retired.id), "--bootstrap-server", controller.address, "--execute",
                   *options.tool_options]
        before, began = Usage.of(etcd.members[0]), time.monotonic()
        with (home / "decommission.log").open("w") as log:
            done = subprocess.run(command, stdout=log, stderr=subprocess.STDOUT, check=False, timeout=DEADLINE_S)
        if done.returncode:
            raise HarnessError(f"thalweg decommission exited with code {done.returncode}")
        seconds, used = time.monotonic() - began, Usage.of(etcd.members[0]).since(before)
        cluster.wait("the broker has no replicas", lambda view: all(retired.id not in one.replicas for one in view.partitions))
    return ("| partitions | moves | duration | etcd's CPU time | reads | writes | "
            "rewrites of the topic's node | database growth |\n"
            f"|{'--:|' * 8}\n"
            f"| {options.partitions:,} | {moves:,} | {seconds:.0f} s | {used.cpu_seconds:.1f} s | {used.reads:,.0f} | "
            f"{used.writes:,.0f} | {used.topic_versions:,.0f} | {used.database_bytes / 1e6:.1f} MB |")
