"""Tests each rule of config/alerts.yml with promtool, whose path is the argument.

A rule must fire after its fault, with its severity, and no rule may fire for the series that stand for its absence.
"""

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

RULES = Path(__file__).resolve().parents[2] / "config/alerts.yml"
DAY = 86400
# Time starts at 0, and each series has one value a minute. The rules are judged at NOW, or at the END if they look back further.
NOW = 3600
END = 27 * 3600

type Series = dict[str, str]


class Case(NamedTuple):
    severity: str
    faulty: Series
    healthy: Series


def steady(value: float) -> str:
    return f"{value}+0x{END // 60}"


def growing(per_minute: float) -> str:
    return f"0+{per_minute}x{END // 60}"


def gauge(severity: str, name: str, faulty: float = 1, healthy: float = 0, **others: str) -> Case:
    return Case(severity, {name: steady(faulty), **others}, {name: steady(healthy), **others})


def counter(severity: str, name: str, faulty: float, healthy: float, **others: str) -> Case:
    return Case(severity, {name: growing(faulty), **others}, {name: growing(healthy), **others})


def certificate(lifetime: float, left: float) -> Series:
    start, expiry = "thalweg_certificate_start_time_seconds", "thalweg_certificate_expiry_time_seconds"
    return {start: steady(NOW + left - lifetime), expiry: steady(NOW + left)}


def write_latencies(quick_share: float) -> Series:
    counts = {"0.1": 100 * quick_share, "1": 100, "+Inf": 100}
    return {f'thalweg_disk_write_duration_seconds_bucket{{le="{bound}"}}': growing(count) for bound, count in counts.items()}


def refusals(error: str) -> Series:
    return {f'thalweg_refused_partitions_total{{api="Produce",error="{error}"}}': growing(1)}


NO_CONTROLLER = {"thalweg_active_controller": steady(0)}
COMPACTED, GROUP_LAG = "thalweg_etcd_compacted_revision", "thalweg_group_lag_records"
CASES = {
    "Down": gauge("page", "up", 0, 1),
    "BrokerMissing": gauge("page", "thalweg_brokers_down"),
    "BalancerBlocked": gauge("ticket", "thalweg_balancer_blocked"),
    "BalancerPaused": gauge("ticket", "thalweg_balancer_paused"),
    "Absent": Case("page", {"up": "1x10 stale"}, {}),
    "NoController": gauge("page", "thalweg_ready", 0, 1, **NO_CONTROLLER),
    "NotReady": gauge("page", "thalweg_ready", 0, 1),
    "OfflinePartitions": gauge("page", "thalweg_offline_partitions"),
    "TooFewInSync": gauge("page", "thalweg_under_min_isr_partitions"),
    "UnderReplicated": gauge("ticket", "thalweg_under_replicated_partitions"),
    "ReplicasFallBehind": counter("ticket", "thalweg_replica_lag_records", 5, 0, thalweg_out_of_sync_replicas=steady(1)),
    "RacksNotSpanned": gauge("ticket", "thalweg_rack_violating_partitions"),
    "CertificateExpires": Case("ticket", certificate(90 * DAY, 20 * DAY), certificate(DAY, DAY / 3)),
    "CertificateAboutToExpire": Case("page", certificate(90 * DAY, DAY), certificate(1800 * DAY, 31 * DAY)),
    "LoginsFail": counter("ticket", "thalweg_failed_logins_total", 60, 1),
    "HandshakesFail": counter("ticket", "thalweg_failed_handshakes_total", 120, 12),
    "DiskFull": gauge("page", "thalweg_disk_full"),
    "DirectoryFailed": gauge("page", "thalweg_directory_failed"),
    "DiskSlow": gauge("page", "thalweg_disk_slow"),
    "ShardStuck": gauge("page", "thalweg_shard_stuck"),
    "DiskFillsUp": gauge("ticket", "thalweg_disk_free_bytes", 9, 11, thalweg_disk_size_bytes=steady(100)),
    "EtcdUnreachable": gauge("page", "thalweg_etcd_up", 0, 1),
    "EtcdMemberDown": gauge("ticket", "thalweg_etcd_up", 0, 1),
    "EtcdRefused": gauge("page", "thalweg_etcd_refused"),
    "EtcdAlarm": gauge("page", "thalweg_etcd_alarm"),
    "EtcdFillsUp": gauge("ticket", "thalweg_etcd_database_bytes", 80, 79, thalweg_etcd_quota_bytes=steady(100)),
    "EtcdNotCompacted": counter("ticket", COMPACTED, 0, 1),
    "UploadsFallBehind": gauge("ticket", "thalweg_remote_copy_lag_seconds", 901, 900),
    "RefusesRecords": Case("ticket", refusals("MESSAGE_TOO_LARGE"), refusals("NOT_LEADER_OR_FOLLOWER")),
    "SlowDisk": Case("ticket", write_latencies(0.9), write_latencies(1)),
    "CoreBusy": counter("ticket", "thalweg_shard_busy_seconds_total", 57, 50),
    "GroupFallsBehind": Case("ticket", {GROUP_LAG: growing(1000)}, {GROUP_LAG: steady(20000)}),
    "GroupLagUnknown": gauge("ticket", "thalweg_group_offsets_without_lag"),
}


def test(name: str, series: Series, query: str, count: int) -> dict[str, object]:
    """`query` has `count` results for one broker that is up unless `series` says otherwise."""
    inputs = []
    for metric, values in ({"up": steady(1)} | series).items():
        family, _, labels = metric.removesuffix("}").partition("{")
        inputs.append({"series": f'{family}{{job="thalweg",instance="broker",{labels}}}', "values": values})
    time = END if COMPACTED in series else NOW
    check = {"expr": f"count({query}) or vector(0)", "eval_time": f"{time}s", "exp_samples": [{"value": count}]}
    return {"name": name, "interval": "1m", "input_series": inputs, "promql_expr_test": [check]}


def main(promtool: str) -> None:
    untested = set(re.findall(r"alert: Thalweg(\w+)", RULES.read_text())) ^ set(CASES)
    if untested:
        sys.exit(f"each alert needs one case: {sorted(untested)}")
    tests = []
    for name, case in CASES.items():
        firing = f'ALERTS{{alertname="Thalweg{name}",alertstate="firing",severity="{case.severity}"}}'
        tests += [test(f"{name} fires", case.faulty, firing, 1), test(f"{name} is silent", case.healthy, "ALERTS", 0)]
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump({"rule_files": [str(RULES)], "evaluation_interval": "15m", "tests": tests}, file)
        file.flush()
        sys.exit(subprocess.run([promtool, "test", "rules", file.name], check=False).returncode)


if __name__ == "__main__":
    main(sys.argv[1])
