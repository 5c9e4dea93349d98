"""Single runs of the load generator against a real server: consumer groups, payload files, and what it must leave alone.

    PYTHONPATH=tests python3 -m system.load_runs WORK_DIR

The offsets and records are checked with the command-line tools, which use librdkafka.
"""

import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from system.harness.broker import HarnessError, Load, Server, measure, program

BRIEF = ("--warmup", "0s", "--duration", "500ms", "--drain", "60s")


def require(holds: object, text: str) -> None:
    if not holds:
        raise HarnessError(text)


def tool(server: Server, name: str, *arguments: str) -> str:
    command = [program("thalweg"), name, "--bootstrap-server", server.bootstrap, *arguments]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=True).stdout


def committed(server: Server, group: str) -> int:
    """The sum of the group's committed offsets."""
    rows = [line.split() for line in tool(server, "consumer-groups", "--describe", "--group", group).splitlines()]
    return sum(int(row[3]) for row in rows if row[:1] == [group] and row[3].isdigit())


def refusal(server: Server, *arguments: str) -> str:
    command = [program("thalweg-loadgen"), "run", "--bootstrap-server", server.bootstrap, *BRIEF, *arguments]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120, check=False)
    require(done.returncode == 2, f"`{' '.join(arguments)}` was not refused: {done.stdout}{done.stderr}")
    return done.stderr


def temporary_groups_read_everything_and_are_deleted(work: Path, server: Server) -> None:
    load = ("--topic", "brief", "--create-topics", "--partitions", 3, "--consumers", 4, "--groups", 2, "--commit", "--verify",
            "--keyed", "--record-size", "50B:9+1KiB..20KiB:1", "--rate", "400/s", *BRIEF)
    result = measure(server.bootstrap, work / "brief.log", work / "brief.json", *load, timeout_s=180)["result"]
    require(result["consumed_records"] == 2 * result["acked_records"] and result["consumer_group"]["commits"] >= 6, f"{result}")
    require(not tool(server, "consumer-groups", "--list").strip(), "a temporary group was left behind")


def a_rebalance_between_instances_skips_and_repeats_nothing(work: Path, server: Server) -> None:
    shared = ("--topic", "shared", "--create-topics", "--partitions", 4, "--consumers", 1, "--group", "both", "--commit-interval", "50ms",
              "--warmup", "0s", "--drain", "60s")
    first = Load(server.bootstrap, work / "first.log", *shared, "--rate", "500/s", "--duration", "10m", "--json", work / "first.json")
    try:
        deadline = time.monotonic() + 120
        while "read " not in first.log.read_text() and time.monotonic() < deadline:
            time.sleep(0.1)
        second = measure(server.bootstrap, work / "second.log", work / "second.json", *shared, "--producers", 0, "--from", "earliest",
                         "--duration", "2s", timeout_s=180)["result"]
        # The first instance has all partitions again once it commits the ones that the second has left.
        left = committed(server, "both")
        while committed(server, "both") < left + 1500 and time.monotonic() < deadline:
            time.sleep(0.2)
        first.interrupt()
        require(first.wait(120) == 0, f"the first instance failed, see {first.log}")
    finally:
        first.discard()
    result = json.loads((work / "first.json").read_text())["result"]
    counts = [result["acked_records"], result["consumed_records"] + second["consumed_records"], committed(server, "both")]
    require(len(set(counts)) == 1 and second["consumed_records"] > 0, f"acknowledged, consumed and committed: {counts}")
    require(result["consumer_group"]["rebalances"] >= 2, f"{result['consumer_group']}")


def a_file_is_sent_unchanged_and_an_applications_group_is_left_alone(work: Path, server: Server) -> None:
    lines = [json.dumps({"order": number, "note": "ä" * number}, ensure_ascii=False) for number in range(40)]
    (work / "orders.jsonl").write_text("\r\n".join(lines), encoding="utf-8")
    load = ("--topic", "orders", "--create-topics", "--payload-file", work / "orders.jsonl", "--keyed", "--compression", "zstd",
            "--consumers", 1, "--rate", "80/s", *BRIEF)
    result = measure(server.bootstrap, work / "orders.log", work / "orders.json", *load, timeout_s=180)["result"]
    # A send time is rounded down to a microsecond, which can put the first record before the window.
    require(result["latencies"]["end_to_end"]["count"] in (39, 40), f"{result['latencies']['end_to_end']}")
    for protocol in ("classic", "consumer"):
        group = f"billing-{protocol}"
        read = tool(server, "console-consumer", "--topic", "orders", "--group", group, "--from-beginning", "--max-messages", "40",
                    "--consumer-property", f"group.protocol={protocol}")
        require(sorted(read.splitlines()) == sorted(lines), f"the topic has other values than the file: {read}")
        said = refusal(server, "--topic", "orders", "--consumers", "1", "--group", group)
        require("would disturb it" in said and committed(server, group) == 40, said)


def a_broker_that_advertises_another_cluster_is_refused(work: Path, server: Server) -> None:
    copy = Server(work / "copy", work / "copy.log", {"num.shards": "1", "advertised.listeners": f"PLAINTEXT://{server.bootstrap}"})
    try:
        copy.start()
        said = refusal(copy, "--topic", "stray", "--create-topics")
    finally:
        copy.discard()
    require("advertised.listeners" in said and "stray" not in tool(server, "topics", "--list"), said)


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    Path(sys.argv[1]).mkdir(parents=True, exist_ok=True)
    work = Path(tempfile.mkdtemp(prefix="runs-", dir=sys.argv[1]))
    settings = {"num.shards": "1", "offsets.topic.num.partitions": "2", "group.initial.rebalance.delay.ms": "0"}
    server = Server(work / "data", work / "server.log", settings)
    try:
        server.start()
        for check in (temporary_groups_read_everything_and_are_deleted, a_rebalance_between_instances_skips_and_repeats_nothing,
                      a_file_is_sent_unchanged_and_an_applications_group_is_left_alone, a_broker_that_advertises_another_cluster_is_refused):
            check(work, server)
            print(f"ok {check.__name__}", flush=True)
        server.stop()
    finally:
        server.discard()


if __name__ == "__main__":
    try:
        main()
    except HarnessError as error:
        sys.exit(f"load_runs: {error}")
