"""Tests tiered storage on a real S3 server, and beside Apache Kafka 4.4.0 with Aiven's plugin. Records are verified by content.

    tiered [--full] [--keep] [--kind kafka] [SCENARIO...]

A standalone broker on S3:
    recipe       all settings and commands of docs/tiered-storage.md, on month-old records
    variables    the AWS_* variables and the profile name the endpoint
    reads        uploads, both log starts, ListOffsets, consumers, read_committed and a share group, also after restarts
    retention    DeleteRecords, retention by size and time, an idle partition, and turning tiering off
    crash        kill -9 under load and during uploads
    outage       the store is down, stalls, or returns wrong bytes
    deletion     topics are deleted while the store is down, and the broker restarts before it is back
    mistakes     a wrong bucket or key is named, and the secret is shown nowhere
    unused       no thread without tiered topics; a start without tiered storage is refused
    restore      `thalweg restore --from-store` after the loss of the disk
    backup       a backup is restored only with its store
    claim        a claim does not hide that the broker began on an older backup
Three brokers on S3, under a Kafka controller:
    cluster      kill -9, an empty disk and outages of the store, under load
On etcd or ZooKeeper:
    cluster-etcd the same; --full adds cluster-zookeeper
    growth       `thalweg replicate` takes one broker's topics to three, and its disk is lost; a broker without a store joins
    absence      a topic is deleted while its broker is down; one that etcd has lost keeps its objects
    cancelled    a topic whose deletion is cancelled halfway keeps its new records on the disks
    mixed        Kafka 3.2.0 delays the first upload, and is locked out after it
With Kafka, on the plugin's file back end:
    replace      a tiered Kafka broker is replaced in place, and put back
    replace-transformed   the same with compressed and encrypted objects; --full adds replace-compressed and replace-encrypted
    followers    a new replica of each kind starts from the uploads of the other

It installs SeaweedFS (tiered/install), the plugin, Kafka and the Python clients. Without `weed` or micromamba, the scenarios
on S3 are skipped. Data and logs are kept after a failure, and with --keep.
Environment: THALWEG_SERVER and THALWEG (default: the release build), TMPDIR, THALWEG_DEADLINE_S (90: how long a wait may take).
"""

import argparse
import importlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from contextlib import ExitStack
from functools import cache
from pathlib import Path

os.environ.setdefault("THALWEG_DEADLINE_S", "90")
from system.harness.broker import ROOT
from system.harness.node import KAFKA_VERSION, installed
from system.tiered.stores import SeaweedFs, Unavailable

# Each scenario is a function of this module.
SCENARIOS = {name: module for module, names in {
    "recipes": "recipe variables", "standalone": "reads retention crash unused restore", "faults": "outage deletion mistakes",
    "backups": "backup claim", "cluster": "cluster cluster-etcd cluster-zookeeper",
    "membership": "growth absence cancelled mixed",
    "with_kafka": "replace replace-transformed replace-compressed replace-encrypted followers"}.items() for name in names.split()}
ONLY_FULL = ("cluster-zookeeper", "replace-compressed", "replace-encrypted")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    option = parser.add_argument
    option("--full", action="store_true", help="more records, rounds and scenarios")
    option("--keep", action="store_true", help="keep data and logs")
    option("--kind", default="thalweg", choices=("thalweg", "kafka"), help="kafka takes Thalweg's place, if you doubt a check")
    option("scenarios", nargs="*", metavar="SCENARIO", help="the scenarios to run (all)")
    options = parser.parse_args()
    if unknown := set(options.scenarios) - set(SCENARIOS):
        parser.error(f"no scenario is called {', '.join(sorted(unknown))}; choose from {', '.join(SCENARIOS)}")
    options.scenarios = options.scenarios or [name for name in SCENARIOS if options.full or name not in ONLY_FULL]
    return options


def enter_clients_environment() -> None:
    """Starts this program again with the interpreter that has librdkafka."""
    (python,) = installed('"$python"')
    if Path(sys.prefix) == Path(python).parents[1]:
        return
    for what in (["python"], ["kafka", KAFKA_VERSION], ["kafka", "3.2.0"]):
        if subprocess.run([ROOT / "tests/system/install-clients", *what], check=False).returncode:
            sys.exit(1)
    os.execv(python, [python, str(ROOT / "tests/run"), "tiered", *sys.argv[1:]])


def run(options: argparse.Namespace, home: Path, servers: ExitStack) -> list[str]:
    """Returns the names of the scenarios that failed."""
    from system.tiered.stage import Stage

    @cache
    def s3() -> SeaweedFs:
        return servers.enter_context(SeaweedFs(home / "seaweedfs").running())

    failed = []
    for name in options.scenarios:
        scenario = getattr(importlib.import_module(f"system.tiered.{SCENARIOS[name]}"), name.replace("-", "_"))
        began = time.monotonic()
        try:
            with Stage(home / name, options.kind, options.full, s3) as stage:
                scenario(stage)
        except Unavailable as reason:
            print(f"skipped {name}: {reason}", flush=True)
        except Exception as error:
            traceback.print_exc()
            print(f"FAIL {name}: {error}", flush=True)
            failed.append(name)
        else:
            print(f"ok {name} ({time.monotonic() - began:.0f} s)", flush=True)
    return failed


def main() -> int:
    options = arguments()
    enter_clients_environment()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    home, failed = Path(tempfile.mkdtemp(prefix="thalweg-tiered.")), []
    try:
        with ExitStack() as servers:
            failed = run(options, home, servers)
    except KeyboardInterrupt:
        return 130
    finally:
        if failed or options.keep:
            print(f"data and logs are in {home}")
        else:
            shutil.rmtree(home)
    if failed:
        print(f"tiered: {', '.join(failed)} failed", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
