#!/usr/bin/env python3
"""The table of a `bench-kafka --scenario` run for docs/performance.md: a line for each point and broker, lowest-highest of its repeats.

    markdown.py target/bench-small-records "records/s" "p99 us" "CPU s/GB"
"""

import argparse
import json
from pathlib import Path

from results import figure


def latency(kind, percentile):
    """Nothing where nothing of the kind was measured."""
    return lambda repeat: repeat["latencies"][kind][percentile] if repeat["latencies"][kind]["count"] else None


METRICS = {
    "MB/s": lambda repeat: repeat["bytes_per_second"] / 1e6,
    "records/s": lambda repeat: repeat["records_per_second"],
    "consumed MB/s": lambda repeat: repeat["consumed_bytes_per_second"] / 1e6,
    "p50 us": latency("latency", "p50"),
    "p99 us": latency("latency", "p99"),
    "p99.9 us": latency("latency", "p99_9"),
    "end to end p50 us": latency("end_to_end", "p50"),
    "end to end p99 us": latency("end_to_end", "p99"),
    "CPU s/GB": lambda repeat: repeat["server_cpu_seconds_per_gb"],
    "CPU us/record": lambda repeat: repeat["server_cpu_us_per_record"],
    "peak MiB": lambda repeat: repeat["server_resident_bytes_peak"] / 1048576,
}


def points(directory):
    """{point: {broker: repeats}}, in the order of the scenario."""
    out = {}
    for path in sorted(directory.glob("*/results/*.json")):
        document = json.loads(path.read_text(encoding="utf-8"))
        sweep = document["sweep"]
        name = " ".join([sweep["table"] + ":"] * bool(sweep["table"]) + [f"{key}={value}" for key, value in sweep["varied"].items()])
        out.setdefault(name, {}).setdefault(document["config"]["label"], []).extend(document["repeats"])
    return out


def cell(repeats, metric):
    values = [value for value in map(METRICS[metric], repeats) if value is not None]
    ends = dict.fromkeys(figure(end) for end in (min(values), max(values))) if values else []
    return "-".join(ends)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory", type=Path)
    parser.add_argument("metric", nargs="+", choices=METRICS)
    options = parser.parse_args()
    print("| point | broker | " + " | ".join(options.metric) + " |")
    print("|---" * (len(options.metric) + 2) + "|")
    for name, brokers in points(options.directory).items():
        for broker, repeats in brokers.items():
            print(f"| {name} | {broker} | " + " | ".join(cell(repeats, metric) for metric in options.metric) + " |")
            name = ""


if __name__ == "__main__":
    main()
