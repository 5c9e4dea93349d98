"""Scrapes a broker, and runs the Prometheus JMX exporter in Kafka's."""

import http.client
import os
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

# What Thalweg exports. Everything that the rules make of these MBeans is recorded.
MBEANS = {
    "kafka.controller:type=KafkaController": """ActiveControllerCount OfflinePartitionsCount PreferredReplicaImbalanceCount
        GlobalTopicCount GlobalPartitionCount ActiveBrokerCount FencedBrokerCount""",
    "kafka.controller:type=ControllerStats": "UncleanLeaderElectionsPerSec",
    "kafka.server:type=ReplicaManager": """PartitionCount OfflineReplicaCount LeaderCount UnderReplicatedPartitions
        UnderMinIsrPartitionCount AtMinIsrPartitionCount ReassigningPartitions IsrExpandsPerSec IsrShrinksPerSec
        FailedIsrUpdatesPerSec""",
    "kafka.server:type=ReplicaFetcherManager": "MaxLag",
    "kafka.cluster:type=Partition": "UnderReplicated UnderMinIsr AtMinIsr ReplicasCount InSyncReplicasCount LastStableOffsetLag",
    "kafka.log:type=Log": "Size NumLogSegments LogStartOffset LogEndOffset",
    "kafka.log:type=LogManager": "OfflineLogDirectoryCount",
    "kafka.server:type=BrokerTopicMetrics": """BytesInPerSec MessagesInPerSec BytesOutPerSec BytesRejectedPerSec
        TotalProduceRequestsPerSec FailedProduceRequestsPerSec TotalFetchRequestsPerSec FailedFetchRequestsPerSec
        ReplicationBytesInPerSec ReplicationBytesOutPerSec""",
    "kafka.network:type=RequestMetrics": "RequestsPerSec TotalTimeMs",
    "kafka.network:type=SocketServer": "NetworkProcessorAvgIdlePercent",
    "kafka.server:type=KafkaRequestHandlerPool": "RequestHandlerAvgIdlePercent",
    "kafka.server:type=KafkaServer": "BrokerState linux-disk-read-bytes linux-disk-write-bytes",
}
CONNECTIONS = "kafka.server:type=socket-server-metrics,listener=PLAINTEXT,networkProcessor=0"
LABEL = re.compile(r'\w+="(?:[^"\\]|\\.)*"')


def scrape(address: str) -> dict[str, float]:
    """The value of each series, whose labels are sorted."""
    with closing(http.client.HTTPConnection(address, timeout=60)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    found = {}
    for series, _, value in (line.rpartition(" ") for line in lines if not line.startswith("#")):
        name, _, labels = series.partition("{")
        found[f"{name}{{{','.join(sorted(LABEL.findall(labels)))}}}" if labels else name] = float(value)
    return found


class Exporter:
    """The agents of all brokers share one configuration file, which they read again when it is newer."""

    def __init__(self, agent: Path, rules: list[Path], home: Path) -> None:
        home.mkdir()
        self.agent, self.rules, self.home, self.config, self.changes = agent.resolve(), rules, home, home / "exporter.yml", 0
        self.use(rules[0])

    def java_option(self, address: str) -> str:
        return f"-javaagent:{self.agent}={address}:{self.config}"

    def use(self, rules: Path) -> None:
        names = [f"{group},name={name},*" for group, names in MBEANS.items() for name in names.split()] + [CONNECTIONS]
        self.config.write_text(f"whitelistObjectNames: {names}\n{rules.read_text(encoding='utf-8')}", encoding="utf-8")
        self.changes += 1
        os.utime(self.config, (self.changes, self.changes))

    def scrape_with_each_rule_file(self, address: str) -> Iterator[dict[str, float]]:
        for rules in self.rules:
            self.use(rules)
            yield scrape(address)
