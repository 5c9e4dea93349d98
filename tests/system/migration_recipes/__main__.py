"""Follows the recipes of docs/migrate.md with real Kafka, on month-old records.

    migration-recipes [--full] [--keep] [SCENARIO...]

The commands are the page's `sh` blocks. Without a scenario, it runs those of a single broker, and with --full all of them.
`tests/run migration` moves a secured cluster to KRaft. Files and logs are kept after a failure, and with --keep.
`grow`, `shrink`, `mistakes`, `older-disk`, `older-logs` and `large` need at most etcd. The others require Java and
Kafka 3.2.0 and 4.4.0 from scripts/install-kafka, and `mirror-maker` Maven.
Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import argparse
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from system.harness.broker import HarnessError
from system.migration_recipes import cluster, growth, mistakes, shrinking, single, stores
from system.migration_recipes.machine import PAGE, Machine, recipe

SINGLE = {"grow": growth.to_three_brokers, "shrink": shrinking.to_one_broker,
          "mistakes": mistakes.on_etcd, "older-disk": mistakes.with_older_disk,
          "older-logs": mistakes.with_older_log_directory, "old-protocol": single.with_old_protocol,
          "single-zookeeper": single.with_zookeeper, "single-kraft": single.with_kraft}
SCENARIOS = SINGLE | {
    "stores": stores.zookeeper_etcd_kraft, "controller": stores.standalone_and_controller, "large": stores.many_partitions,
    "kafka-to-etcd": stores.kafka_to_etcd, "kafka-3-to-etcd": stores.kafka_3_to_etcd,
    "zookeeper-cluster": cluster.with_zookeeper, "kraft-cluster": cluster.with_kraft, "mirror-maker": cluster.with_mirror_maker}
# The sections whose blocks the scenarios run.
SECTIONS = ("## Move the metadata", "### Back up first", "### In containers", "## Grow from one broker to three",
            "## Shrink to one broker", "## Move to KRaft", "## Before you replace Kafka",
            "## Replace the brokers of a KRaft cluster", "### Split a combined node", "## Copy with MirrorMaker 2")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=", ".join(SCENARIOS))
    parser.add_argument("--full", action="store_true", help="also the clusters and MirrorMaker")
    parser.add_argument("--keep", action="store_true", help="keep files and logs")
    options = parser.parse_args()
    if unknown := set(options.scenarios) - set(SCENARIOS):
        parser.error(f"unknown scenarios: {', '.join(sorted(unknown))}")
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    fences = re.findall(r"^ *```", PAGE.read_text(encoding="utf-8"), re.MULTILINE)
    if len(fences) != 2 * sum(len(recipe(heading)) for heading in SECTIONS):
        sys.exit(f"migration-recipes: {PAGE} has a block that no scenario runs")
    failed = False
    for name in options.scenarios or (SCENARIOS if options.full else SINGLE):
        print(name, flush=True)
        machine = Machine(Path(tempfile.mkdtemp(prefix=f"thalweg-{name}.")))
        try:
            SCENARIOS[name](machine)
        except (HarnessError, subprocess.TimeoutExpired) as error:
            print(f"FAIL {name}: {error}\nfiles and logs are in {machine.home}", file=sys.stderr)
            failed = True
            continue
        finally:
            machine.discard()
        if options.keep:
            print(f"files and logs are in {machine.home}")
        else:
            shutil.rmtree(machine.home)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
