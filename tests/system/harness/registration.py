"""Lets Kafka 3.2.0 start on the log directories of a standalone broker exactly as they are, even after a crash."""

import shutil
import tempfile
from pathlib import Path

from system.harness.broker import free_port, program
from system.harness.keys import must
from system.harness.node import Broker, ZooKeeper


def register_topics(broker: Broker, zookeeper: ZooKeeper) -> None:
    """`thalweg migrate` needs a clean shutdown and retires its source, so it runs on a copy. That is kept after a failure."""
    home = Path(tempfile.mkdtemp(prefix="registration.", dir=broker.log.parent))
    settings: dict[str, object] = {"cluster.mode": "standalone", "log.retention.ms": -1, "num.shards": 1}
    copy = Broker(home, broker.id, "thalweg", free_port(), settings, disks=len(broker.disks))
    for original, disk in zip(broker.disks, copy.disks, strict=True):
        shutil.copytree(original, disk)
    with copy.running():
        copy.stop()
    must(program("thalweg"), "migrate", "--from", copy.config, "--to-override", "cluster.mode=auto",
         "--to-override", f"zookeeper.connect={zookeeper.address}", "--execute")
    shutil.rmtree(home)
