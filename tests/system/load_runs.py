"""Single runs of the load generator against a real server: consumer groups, payload files, and what it must leave alone.

    PYTHONPATH=tests python3 -m system.load_runs WORK_DIR

The offsets and records are checked with the command-line tools, which use librdkafka.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from system.harness.broker import HarnessError, Load, Server, measure, program, spawn
from system.harness.expectation import await_true, expect

BRIEF = ("--warmup", "0s", "--duration", "500ms", "--drain", "60s")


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
    expect(done.returncode == 2, f"`{' '.join(arguments)}` was not refused: {done.stdout}{done.stderr}")
    return done.stderr


def temporary_groups_read_everything_and_are_deleted(work: Path, server: Server) -> None:
    load = ("--topic", "brief", "--create-topics", "--partitions", 3, "--consumers", 4, "--groups", 2, "--commit", "--verify",
            "--keyed", "--record-size", "50B:9+1KiB..20KiB:1", "--rate", "400/s", *BRIEF)
    result = measure(server.bootstrap, work / "brief.log", work / "brief.json", *load, timeout_s=180)["result"]
    expect(result["consumed_records"] == 2 * result["acked_records"] and result["consumer_group"]["commits"] >= 6, f"{result}")
    expect(not tool(server, "consumer-groups", "--list").strip(), "a temporary group was left behind")


def a_rebalance_between_instances_skips_and_repeats_nothing(work: Path, server: Server) -> None:
    shared = ("--topic", "shared", "--create-topics", "--partitions", 4, "--consumers", 1, "--group", "both",
              "--commit-interval", "50ms", "--warmup", "0s", "--drain", "60s")
    first = Load(server.bootstrap, work / "first.log", *shared, "--rate", "500/s", "--duration", "10m",
                 "--json", work / "first.json")
    try:
        await_true("the first instance reads", lambda: "read " in first.log.read_text(), first.log.read_text)
        second = measure(server.bootstrap, work / "second.log", work / "second.json", *shared, "--producers", 0,
                         "--from", "earliest", "--duration", "2s", timeout_s=180)["result"]
        # The first instance has all partitions again once it commits the ones that the second has left.
        left = committed(server, "both")
        await_true("the first instance has taken over", lambda: committed(server, "both") >= left + 1500)
        first.interrupt()
        expect(first.wait(120) == 0, f"the first instance failed, see {first.log}")
    finally:
        first.discard()
    result = json.loads((work / "first.json").read_text())["result"]
    counts = [result["acked_records"], result["consumed_records"] + second["consumed_records"], committed(server, "both")]
    expect(len(set(counts)) == 1 and second["consumed_records"] > 0, f"acknowledged, consumed and committed: {counts}")
    expect(result["consumer_group"]["rebalances"] >= 2, f"{result['consumer_group']}")


def a_file_is_sent_unchanged_and_an_applications_group_is_left_alone(work: Path, server: Server) -> None:
    lines = [json.dumps({"order": number, "note": "ä" * number}, ensure_ascii=False) for number in range(40)]
    (work / "orders.jsonl").write_text("\r\n".join(lines), encoding="utf-8")
    load = ("--topic", "orders", "--create-topics", "--payload-file", work / "orders.jsonl", "--keyed", "--compression", "zstd",
            "--consumers", 1, "--rate", "80/s", *BRIEF)
    result = measure(server.bootstrap, work / "orders.log", work / "orders.json", *load, timeout_s=180)["result"]
    # A send time is rounded down to a microsecond, which can put the first record before the window.
    expect(result["latencies"]["end_to_end"]["count"] in (39, 40), f"{result['latencies']['end_to_end']}")
    for protocol in ("classic", "consumer"):
        group = f"billing-{protocol}"
        read = tool(server, "console-consumer", "--topic", "orders", "--group", group, "--from-beginning", "--max-messages", "40",
                    "--consumer-property", f"group.protocol={protocol}")
        expect(sorted(read.splitlines()) == sorted(lines), f"the topic has other values than the file: {read}")
        said = refusal(server, "--topic", "orders", "--consumers", "1", "--group", group)
        expect("would disturb it" in said and committed(server, group) == 40, said)


def an_applications_share_group_keeps_its_records(work: Path, server: Server) -> None:
    tool(server, "topics", "--create", "--topic", "jobs")
    application = spawn([program("thalweg"), "console-share-consumer", "--bootstrap-server", server.bootstrap, "--topic", "jobs",
                         "--group", "workers"], work / "workers.log")
    consume = ("--topic", "jobs", "--consumers", "1", "--share-group")
    try:
        await_true("the application has joined", lambda: "workers" in tool(server, "share-groups", "--list"))
        expect("has a member" in refusal(server, *consume, "workers", "--reuse-share-group"), "a live group was not named")
    finally:
        application.terminate()
        application.wait(60)
    expect("--reuse-share-group" in refusal(server, *consume, "workers"), "an idle group was not named")
    expect("not a share group" in refusal(server, *consume, "billing-classic"), "a consumer group was not named")
    tool(server, "configs", "--alter", "--group", "planned", "--add-config", "share.auto.offset.reset=latest")
    expect("is configured already" in refusal(server, *consume, "planned"), "a group that awaits its application was not named")
    for reuse in ((), ("--reuse-share-group",)):
        measure(server.bootstrap, work / "own.log", work / "own.json", *consume, "own", *reuse, "--rate", "100/s", *BRIEF,
                timeout_s=180)


def disturbed(work: Path, server: Server, topic: str, disturb: Callable[[], object], *options: str) -> tuple[int, dict[str, Any]]:
    """The exit status and the result of a run that creates `topic`, and is interrupted once `disturb` has returned."""
    result = work / f"{topic}.json"
    load = Load(server.bootstrap, work / f"{topic}.log", "--topic", topic, "--create-topics", "--delete-topics",
                "--rate", "100/s", "--warmup", "0s", "--duration", "10m", "--json", result, *options)
    try:
        await_true("the run measures", lambda: "measure " in load.log.read_text(), load.log.read_text)
        disturb()
        load.interrupt()
        return load.wait(120), json.loads(result.read_text())["result"]
    finally:
        load.discard()


def changes_that_others_make_during_a_run_are_reported(work: Path, server: Server) -> None:
    alter = ("configs", "--alter", "--topic", "altered", "--add-config", "durability=os")
    code, result = disturbed(work, server, "altered", lambda: tool(server, *alter))
    expect(code == 0 and any("durability (disk, now os)" in text for text in result["warnings"]), f"{result['warnings']}")

    replace = [("topics", verb, "--topic", "replaced") for verb in ("--delete", "--create")]
    code, result = disturbed(work, server, "replaced", lambda: [tool(server, *step) for step in replace])
    expect(code == 1 and any("created again" in text for text in result["failures"]), f"{result['failures']}")
    expect("replaced" in tool(server, "topics", "--list"), "another program's topic was deleted")

    offsets = work / "offsets.json"
    offsets.write_text(json.dumps({"version": 1, "partitions": [{"topic": "trimmed", "partition": 0, "offset": 1}]}))
    trim = ("delete-records", "--offset-json-file", str(offsets))
    code, result = disturbed(work, server, "trimmed", lambda: tool(server, *trim), "--verify")
    expect(code == 1 and result["audit"]["lost"] == 1 and "log start offset" in result["audit"]["examples"][0], result["audit"])


def an_application_that_joins_the_group_gets_its_records(work: Path, server: Server) -> None:
    measure(server.bootstrap, work / "load.log", work / "invoices.json", "--topic", "invoices", "--create-topics",
            "--rate", "100/s", *BRIEF, timeout_s=180)
    read = ("console-consumer", "--topic", "invoices", "--group", "billing", "--from-beginning", "--max-messages", "50",
            "--property", "print.value=false")
    code, result = disturbed(work, server, "shared", lambda: tool(server, *read), "--consumers", "1", "--group", "billing")
    expect(code == 1 and any("has joined group billing" in text for text in result["failures"]), f"{result['failures']}")


def a_sample_whose_values_repeat_in_a_batch_is_named(work: Path, server: Server) -> None:
    sample = work / "sample.txt"
    sample.write_text("".join(f"{number:0200}\n" for number in range(100)))
    result = measure(server.bootstrap, work / "load.log", work / "sample.json", "--topic", "sample", "--create-topics",
                     "--keyed", "--compression", "zstd", "--payload-file", sample, "--linger", "200ms", "--rate", "5000/s",
                     "--warmup", "2s", "--duration", "1s", timeout_s=180)["result"]
    expect(any("repeat within a batch" in text for text in result["warnings"]), f"{result['batching']}")


def a_sweep_stops_before_a_running_brokers_disk_is_full(work: Path, _server: Server) -> None:
    if os.geteuid() != 0:
        print("skipped: a small disk needs root")
        return
    small = Server(work / "small", work / "small.log", {"num.shards": "1", "journal.bytes": 64 << 20})
    small.directory.mkdir()
    try:
        small.start(("unshare", "--mount", "sh", "-c", 'mount -t tmpfs -o size=150m tmpfs "$0" && exec "$@"', small.directory))
        command = [program("thalweg-loadgen"), "sweep", "--bootstrap-server", small.bootstrap, "--partitions", "1,3",
                   "--warmup", "0s", "--duration", "10m", "--out", str(work / "filling")]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
        said = done.stdout + done.stderr
        expect(done.returncode == 1 and "1 measurement failed" in said and "is almost full" in said, said)
        expect("KAFKA_STORAGE_ERROR" not in said, said)
    finally:
        small.discard()


def a_topic_stays_if_anyone_else_wrote_to_it_at_any_time(work: Path, server: Server) -> None:
    def write(topic: str, *options: str) -> int:
        load = ("--topic", topic, "--rate", "40/s", *options, *BRIEF)
        result = measure(server.bootstrap, work / "other.log", work / "other.json", *load, timeout_s=180)["result"]
        return int(result["acked_records"])

    written: list[int] = []
    _, result = disturbed(work, server, "transacted", lambda: written.append(write("transacted")), "--transaction", "5")
    expect([result["foreign_records"]] == written, f"{result['foreign_records']} foreign records instead of {written}")
    disturbed(work, server, "only-read", lambda: write("only-read"), "--producers", "0", "--consumers", "1")

    waiting = Load(server.bootstrap, work / "waiting.log", "--topic", "awaited", "--create-topics", "--delete-topics",
                   "--start-at", int(time.time()) + 3600)
    try:
        await_true("the run waits", lambda: "begins in" in waiting.log.read_text(), waiting.log.read_text)
        write("awaited")
        waiting.interrupt()
        waiting.wait(120)
    finally:
        waiting.discard()
    write("alone", "--create-topics", "--delete-topics", "--partitions", "3", "--transaction", "5", "--abort-every", "2")
    topics = set(tool(server, "topics", "--list").split())
    expect({"transacted", "only-read", "awaited"} <= topics and "alone" not in topics, f"{topics}")


def a_broker_that_advertises_another_cluster_is_refused(work: Path, server: Server) -> None:
    copy = Server(work / "copy", work / "copy.log", {"num.shards": "1", "advertised.listeners": f"PLAINTEXT://{server.bootstrap}"})
    try:
        copy.start()
        said = refusal(copy, "--topic", "stray", "--create-topics")
    finally:
        copy.discard()
    expect("advertised.listeners" in said and "stray" not in tool(server, "topics", "--list"), said)


def fit_reads_the_brokers_usage_and_names_slow_consumers(work: Path, server: Server) -> None:
    """One consumer processes 200 records a second, so the first rate that fails is near that."""
    command = [program("thalweg-loadgen"), "fit", "--bootstrap-server", server.bootstrap, "--json", str(work / "fit.json"),
               "--rate=120/s", "--retention=1h", "--partitions=2", "--consumers=1", "--processing-time=5ms", "--warmup=500ms",
               "--duration=2s"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)
    expect(done.returncode != 2, done.stderr)
    answer = json.loads((work / "fit.json").read_text())["fit"]
    expect(answer["headroom"] * 120 <= 220 and 440e6 < answer["space"]["retained"] < 480e6, done.stdout)
    expect(answer["brokers"][0]["received_bytes"] > 60_000 and answer["brokers"][0]["disks"][0]["commits"] > 0, done.stdout)
    # A stall of this machine may end the search at a lower rate.
    expect(answer["limit"]["kind"] == "consumers" or answer["search"]["failed_records_per_second"] < 200, done.stdout)
    expect("-fit-" not in tool(server, "topics", "--list"), "a topic was left behind")


def fit_names_transactions_that_fill_slowly_beside_busy_consumers(work: Path, server: Server) -> None:
    """A transaction takes 2 s to fill, and its consumer is processing for half of the time. The budget ends the search."""
    command = [program("thalweg-loadgen"), "fit", "--bootstrap-server", server.bootstrap, "--json", str(work / "filling.json"),
               "--rate=500/s", "--retention=1h", "--partitions=1", "--consumers=1", "--processing-time=1ms", "--transaction=1000",
               "--end-to-end-p99-max=300ms", "--warmup=500ms", "--duration=4s", "--max-bytes=5MB"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)
    expect(done.returncode == 1, done.stdout + done.stderr)
    limit = json.loads((work / "filling.json").read_text())["fit"]["limit"]
    # A stall of this machine may cost a probe its rate.
    expect(limit["kind"] == "transactions" or "the rate was not held" in done.stdout, done.stdout)


def a_sweeps_own_brokers_take_tls_and_a_login(work: Path, _server: Server) -> None:
    out = work / "secured"
    command = [program("thalweg-loadgen"), "sweep", "--server-bin", program("thalweg-server"), "--out", str(out), *BRIEF[:4],
               "--security-protocol=SASL_SSL", "--shards=1", "--rate=100/s", "--repeats=1"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)
    expect(done.returncode == 0, done.stdout + done.stderr)
    result = (out / "results/001-1.json").read_text()
    config = json.loads(result)["config"]
    expect((config["security_protocol"], config["sasl_mechanism"]) == ("SASL_SSL", "PLAIN"), f"{config}")
    password = (out / "sweep-client.properties").read_text().split('password="')[1].split('"')[0]
    expect(password not in result + (out / "report.html").read_text(), "the password is in the results")


def an_expired_session_is_renewed_without_a_search_for_leaders(work: Path, _server: Server) -> None:
    login = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    secured = Server(work / "expiring", work / "expiring.log", {
        "num.shards": "1", "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT", "connections.max.reauth.ms": "1000",
        "sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config": f'{login} user_a="b";'})
    client = work / "expiring.properties"
    client.write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
                      f'sasl.jaas.config={login} username="a" password="b";')
    load = ("--create-topics", "--command-config", client, "--idempotent", "--verify", "--rate", "200/s", "--warmup", "0s",
            "--duration", "3s")
    try:
        secured.start()
        result = measure(secured.bootstrap, work / "load.log", work / "expiring.json", *load, timeout_s=180)["result"]
    finally:
        secured.discard()
    causes = {cause for pause in result["pauses"]["list"] for cause in pause["causes"]}
    expect("session expired" in causes and result["audit"]["lost"] == 0, f"{result['pauses']}")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    Path(sys.argv[1]).mkdir(parents=True, exist_ok=True)
    work = Path(tempfile.mkdtemp(prefix="runs-", dir=sys.argv[1]))
    settings = {"num.shards": "1", "offsets.topic.num.partitions": "2", "group.initial.rebalance.delay.ms": "0",
                "share.coordinator.state.topic.num.partitions": "2", "transaction.state.log.num.partitions": "2"}
    server = Server(work / "data", work / "server.log", settings)
    try:
        server.start()
        for check in (temporary_groups_read_everything_and_are_deleted, a_rebalance_between_instances_skips_and_repeats_nothing,
                      a_file_is_sent_unchanged_and_an_applications_group_is_left_alone,
                      an_applications_share_group_keeps_its_records, changes_that_others_make_during_a_run_are_reported,
                      an_application_that_joins_the_group_gets_its_records, a_sample_whose_values_repeat_in_a_batch_is_named,
                      a_sweep_stops_before_a_running_brokers_disk_is_full,
                      fit_reads_the_brokers_usage_and_names_slow_consumers,
                      fit_names_transactions_that_fill_slowly_beside_busy_consumers, a_sweeps_own_brokers_take_tls_and_a_login,
                      an_expired_session_is_renewed_without_a_search_for_leaders,
                      a_topic_stays_if_anyone_else_wrote_to_it_at_any_time, a_broker_that_advertises_another_cluster_is_refused):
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
