"""Which series and values are compared, and the files that hold Kafka's.

A file has a section for each stage and broker, with what has changed since that broker's previous section.
"""

import re
from pathlib import Path

from system.harness.broker import HarnessError

Series = dict[str, str]
Recording = dict[str, Series]

DIRECTORY = Path(__file__).resolve().parent
ABSENT, ANY = "absent", "any"
FETCH_WAIT_MS = 300

COMPARED = re.compile(r"kafka_|process_(cpu_seconds_total|start_time_seconds|open_fds|max_fds|resident_memory_bytes)")
LEFT_OUT = re.compile("|".join([
    # Thalweg has no statistics of sockets other than their number, and another number of threads.
    r"socket_server_metrics_(?!connection_count\{.*networkProcessor=\"0\")",
    # Kafka's sum of idle nanoseconds.
    r"requesthandleravgidlepercent_count",
    # A standalone broker's metadata log is not a partition.
    r"topic=\"__cluster_metadata\"",
    # Kafka keeps a series for every name that a consumer asks for. That has no bound.
    r"topic=.*such",
    # The harness, controllers and followers choose their requests and versions themselves.
    r"requests_total\{request=\"(?!Produce\"|FetchConsumer\")",
    r"request=\"(?!(Produce|Fetch|FetchConsumer|FetchFollower|Metadata|ListOffsets|OffsetCommit|JoinGroup|EndTxn)\")",
]))
VARIES = re.compile(r"process_|linux_disk|connection_count|quantile=|request=\"(Metadata|ListOffsets)\"")
# Followers fetch all the time and may fetch a batch twice, and a leader may propose one before the controller admits it.
IN_CLUSTER = r"totalfetchrequests|request=\"Fetch(Follower)?\"|replicationbytes|failedisrupdates"
# Kafka misses an expansion whose metadata record overtakes the controller's response.
VARIES_IN_MODE = {"zookeeper": re.compile(IN_CLUSTER), "kraft": re.compile(IN_CLUSTER + "|isrexpands")}


def comparable(published: dict[str, float], mode: str) -> Series:
    return {series: describe(series, value, mode) for series, value in published.items()
            if COMPARED.match(series) and not LEFT_OUT.search(series)}


def describe(series: str, value: float, mode: str) -> str:
    """The value, or what shows its unit if it differs from run to run."""
    if "avgidle" in series and 0 <= value <= 1.1:
        return "fraction"
    if 'quantile="0.999",request="FetchConsumer"' in series and value:
        return "the fetch wait in ms" if 0.9 <= value / FETCH_WAIT_MS < 900 else str(value)
    if VARIES.search(series) or mode in VARIES_IN_MODE and VARIES_IN_MODE[mode].search(series):
        return ANY
    return str(value).removesuffix(".0")


def merge(known: Series, more: Series) -> None:
    for series, value in more.items():
        if known.setdefault(series, value) != value:
            raise HarnessError(f"{series} is {known[series]} in one scrape of Kafka and {value} in another")


def write(name: str, source: str, recording: Recording) -> None:
    lines = [f"# Recorded by tests/run kafka-metrics from {source}"]
    latest: Recording = {}
    for section, now in recording.items():
        broker = section.rpartition(": ")[2]
        before, latest[broker] = latest.get(broker, {}), now
        changed = sorted(series for series in before.keys() | now.keys() if before.get(series) != now.get(series))
        lines += ["", f"[{section}]", *(f"{series} {now.get(series, ABSENT)}" for series in changed)]
    (DIRECTORY / name).write_text("\n".join(lines) + "\n", encoding="utf-8")


def read(name: str) -> Recording:
    recording: Recording = {}
    latest: Recording = {}
    for block in (DIRECTORY / name).read_text(encoding="utf-8").split("\n\n")[1:]:
        heading, *lines = block.splitlines()
        section = heading.strip("[]")
        broker = section.rpartition(": ")[2]
        now = latest.get(broker, {}) | {series: value for series, _, value in (line.partition(" ") for line in lines)}
        recording[section] = latest[broker] = {series: value for series, value in now.items() if value != ABSENT}
    return recording
