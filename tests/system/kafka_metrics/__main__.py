"""Compares the metrics of `metrics.kafka.names.enable` with those that the JMX exporter published for Kafka under the same load.

    tests/run kafka-metrics                    standalone, and as a single KRaft node; needs no JVM
    tests/run kafka-metrics zookeeper kraft    two brokers with ZooKeeper, and two under a KRaft controller
    tests/run kafka-metrics --agents JAR... --rules FILE... -- MODE...
                                           records Kafka instead, into tests/system/kafka_metrics/MODE.txt

A recording has what any of the given exporters (io.prometheus.jmx:jmx_prometheus_javaagent) publishes with any of the rule files.
Environment: THALWEG_SERVER, TMPDIR.
"""

import argparse
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from system.harness.broker import HarnessError
from system.harness.node import Broker
from system.kafka_metrics import recording
from system.kafka_metrics.exporter import Exporter, scrape
from system.kafka_metrics.recording import Recording, Series
from system.kafka_metrics.stages import MODES, ObservedCluster, stages

DEADLINE_S = 30
# Kafka updates some metrics after it has responded.
SETTLE_S = 2


def observed(cluster: ObservedCluster) -> Iterator[tuple[str, Broker]]:
    """Takes the cluster through the stages, and yields each section of a recording with its broker."""
    try:
        cluster.start()
        for stage, brokers in stages(cluster):
            yield from ((f"{stage}: broker {broker.id}", broker) for broker in brokers)
    finally:
        cluster.discard()


def record(mode: str, home: Path, agents: list[Path], rules: list[Path]) -> None:
    recorded: Recording = {}
    for agent in agents:
        exporter = Exporter(agent, rules, home / agent.stem)
        for section, broker in observed(ObservedCluster(mode, exporter.home, exporter)):
            time.sleep(SETTLE_S)
            for published in exporter.scrape_with_each_rule_file(broker.metrics_address):
                recording.merge(recorded.setdefault(section, {}), recording.comparable(published, mode))
    sources = ", ".join(path.name for path in [*agents, *rules])
    recording.write(MODES[mode].recording, f"Kafka {MODES[mode].kafka} with {sources}", recorded)


def compare(mode: str, home: Path) -> int:
    """Returns the number of series that were equal."""
    recorded, compared = recording.read(MODES[mode].recording), 0
    for section, broker in observed(ObservedCluster(mode, home)):
        expected, deadline = recorded.pop(section, {}), time.monotonic() + DEADLINE_S
        while found := differences(mode, expected, scrape(broker.metrics_address)):
            if time.monotonic() > deadline:
                raise HarnessError("\n  ".join([f"{mode}, {section}:", *found]))
            time.sleep(0.2)
        compared += len(expected)
    if recorded:
        raise HarnessError(f"{mode}: the run did not reach {', '.join(recorded)}")
    return compared


def differences(mode: str, expected: Series, published: dict[str, float]) -> list[str]:
    ours = recording.comparable(published, mode)
    return [f"{series}: Kafka {expected.get(series, recording.ABSENT)}, Thalweg {ours.get(series, recording.ABSENT)}"
            for series in sorted(expected.keys() | ours.keys()) if expected.get(series) != ours.get(series)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("modes", nargs="*", metavar="MODE", help=", ".join(MODES))
    parser.add_argument("--agents", nargs="+", type=Path, metavar="JAR")
    parser.add_argument("--rules", nargs="+", type=Path, metavar="FILE")
    options = parser.parse_args()
    if not set(options.modes) <= MODES.keys():
        parser.error(f"the modes are {', '.join(MODES)}")
    if bool(options.agents) != bool(options.rules) or options.agents and (not options.modes or "standalone" in options.modes):
        parser.error("a recording needs --agents, --rules, and modes other than standalone")
    for mode in options.modes or ["standalone", "single"]:
        home = Path(tempfile.mkdtemp(prefix="thalweg-kafka-metrics."))
        try:
            if options.agents:
                record(mode, home, options.agents, options.rules)
            else:
                print(f"{mode}: {compare(mode, home)} series are as on Kafka {MODES[mode].kafka}", flush=True)
        except (HarnessError, OSError) as error:
            print(f"kafka-metrics: {error}\nThe data and logs are in {home}", file=sys.stderr)
            return 1
        shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
