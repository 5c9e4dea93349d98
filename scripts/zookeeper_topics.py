"""Prints the ZooKeeper shell commands that register the topics of data directories with their settings, as Kafka 3.2.0 writes them.

zookeeper_topics.py [--config server.properties] [--from-env] [--override KEY=VALUE]... DATA_DIR...

Per topic /brokers/topics/NAME with its id and assignment (version 3 of that node), per partition its state with leader
and leader epoch, and /cluster/id: without the same cluster id, topic ids and epochs Kafka refuses the directory, or
reassigns what is in it. /cluster/id comes last, so that Kafka does not start after only some of the commands.

The settings of a standalone broker come from `thalweg zookeeper-settings`, which gets the options. The program is $THALWEG,
the one of this installation, or the one in PATH. A topic whose settings are unknown keeps all its records.
"""

import argparse
import base64
import json
import os
import re
import shutil
import subprocess
import sys
import uuid
from collections import defaultdict
from pathlib import Path

PARTITION_DIR = re.compile(r"(?P<topic>.+)-(?P<partition>\d+)")
# KRaft's metadata log lies beside the partitions and is no topic of ZooKeeper's.
METADATA_TOPIC = "__cluster_metadata"
KEEP_EVERYTHING = {"cleanup.policy": "delete", "retention.bytes": "-1", "retention.ms": "-1"}
COMPACTED = ("__consumer_offsets", "__transaction_state")
# A regular file of this name marks logs whose oldest records are only in tiered storage.
REMOTE_MARK = "thalweg.incomplete"
# The exit code of `thalweg zookeeper-settings` if no settings would keep the records.
WOULD_LOSE_RECORDS = 3


def properties(path):
    lines = (line for line in path.read_text().splitlines() if "=" in line and not line.startswith("#"))
    return dict(line.split("=", 1) for line in lines)


def topic_id(folder):
    """The id in partition.metadata: 22 characters of URL-safe base64, never all zero; None without the file."""
    if not (folder / "partition.metadata").exists():
        return None
    text = dict(line.split(": ", 1) for line in (folder / "partition.metadata").read_text().splitlines())["topic_id"]
    if not uuid.UUID(bytes=base64.urlsafe_b64decode(text + "==")).int:
        sys.exit(f"{folder}: its topic id is zero")
    return text


def leader_epoch(folder):
    """The last epoch in leader-epoch-checkpoint, 0 if there is none: a version, a count, then "epoch offset" lines."""
    path = folder / "leader-epoch-checkpoint"
    entries = path.read_text().split("\n")[2:] if path.exists() else []
    epochs = [int(line.split()[0]) for line in entries if line.strip()]
    return max(epochs, default=0)


def create(path, value=None, replace=False):
    text = json.dumps(value, separators=(",", ":"))
    return [f"{command} {path} {text}" for command in (("create", "set") if replace else ("create",))]


def find_thalweg():
    if os.environ.get("THALWEG"):
        return os.environ["THALWEG"]
    base = Path(__file__).resolve().parent.parent
    places = [base / "bin", Path(os.environ.get("CARGO_TARGET_DIR") or base / "target") / "release"]
    if os.environ.get("THALWEG_SERVER"):
        places.insert(0, Path(os.environ["THALWEG_SERVER"]).parent)
    return shutil.which("thalweg", path=os.pathsep.join([*map(str, places), *os.get_exec_path()])) or "thalweg"


def stored_settings(dirs, options):
    """The commands that set a standalone broker's settings; None if they cannot be read and no option asks for them."""
    command = [find_thalweg(), "zookeeper-settings", "--log-dirs", ",".join(map(str, dirs)), *options]
    try:
        done = subprocess.run(command, stdout=subprocess.PIPE, universal_newlines=True, check=False)
    except OSError as error:
        print(f"Cannot run {command[0]}: {error.strerror}. Set THALWEG to that program.", file=sys.stderr)
    else:
        if done.returncode == 0:
            return done.stdout.splitlines()
        if done.returncode == WOULD_LOSE_RECORDS:
            sys.exit(1)
    if options:
        sys.exit("No commands were printed, because the settings cannot be read.")
    return None


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--config", help="Thalweg's file; without it, the default retention becomes unlimited")
    parser.add_argument("--from-env", action="store_true", help="as for the broker")
    parser.add_argument("--override", action="append", default=[], help="as for the broker")
    parser.add_argument("dirs", nargs="+", type=Path, metavar="DATA_DIR")
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    given = parser.parse_args()
    options = [f"--config={given.config}"] if given.config else []
    return given.dirs, options + ["--from-env"] * given.from_env + [f"--override={setting}" for setting in given.override]


def main():
    dirs, options = arguments()
    for data in dirs:
        if not (data / "meta.properties").is_file() and (data == dirs[0] or not data.is_dir()):
            sys.exit(f"{data} is no log directory: it has no meta.properties")
        if len(dirs) == 1 and (data / "thalweg.multiple.log.dirs").exists():
            sys.exit(f"{data} is one of several log directories. Name all of the broker's log.dirs")
        if (data / REMOTE_MARK).is_file():
            sys.exit(f"{data} has tiered topics, whose remote records Kafka 3.2 would lose. Copy them with MirrorMaker 2")
    meta = properties(dirs[0] / "meta.properties")
    broker = int(meta.get("broker.id") or meta["node.id"])
    topics = defaultdict(dict)
    for data in dirs:
        for folder in sorted(data.iterdir()):
            named = PARTITION_DIR.fullmatch(folder.name)
            if folder.is_dir() and named and named["topic"] != METADATA_TOPIC and not folder.name.endswith("-delete"):
                topics[named["topic"]][int(named["partition"])] = folder

    # A standalone broker's state replaces what Kafka has left in ZooKeeper. That of a cluster is in ZooKeeper, and stays.
    logs = [data / f"{METADATA_TOPIC}-0" for data in dirs]
    is_standalone = any(log.is_dir() and not (log / "quorum-state").exists() for log in logs)
    settings = stored_settings(dirs, options) if is_standalone or options else None
    if settings is None:
        print("The topic settings are unknown, so Kafka keeps all records (retention.ms=-1, no compaction) until you set them.",
              file=sys.stderr)

    commands = []
    for path in ("/cluster", "/brokers", "/brokers/topics", "/config", "/config/topics", "/config/brokers"):
        commands += create(path)
    for entity in ("<default>", broker):
        commands += create(f"/config/brokers/{entity}", {"version": 1, "config": {}})
    for name, folders in sorted(topics.items()):
        ids = {topic_id(folder) for folder in folders.values()}
        if len(ids) > 1:
            sys.exit(f"the partitions of {name} have several topic ids: {ids}")
        # A topic of a Kafka before 2.8 has none, and a newer one gives it one.
        (topic_id_found,) = ids
        keep = {"cleanup.policy": "compact"} if name in COMPACTED else KEEP_EVERYTHING
        commands += create(f"/config/topics/{name}", {"version": 1, "config": keep}, is_standalone)
        commands += create(f"/brokers/topics/{name}", {
            "partitions": {str(partition): [broker] for partition in sorted(folders)},
            **({"topic_id": topic_id_found} if topic_id_found else {}),
            "adding_replicas": {},
            "removing_replicas": {},
            "version": 3,
        }, is_standalone)
        commands += create(f"/brokers/topics/{name}/partitions")
        for partition, folder in sorted(folders.items()):
            commands += create(f"/brokers/topics/{name}/partitions/{partition}")
            commands += create(f"/brokers/topics/{name}/partitions/{partition}/state", {
                "controller_epoch": 0,
                "leader": broker,
                "version": 1,
                "leader_epoch": leader_epoch(folder),
                "isr": [broker],
            }, is_standalone)
    for command in settings or []:
        # Kafka applies retention also to the logs of a directory that was not named here.
        path = command.split()[1]
        is_missing = path.startswith("/config/topics/") and path.rpartition("/")[2] not in topics
        commands += [*(create(path) if is_missing else []), command]
    commands += create("/cluster/id", {"version": "1", "id": meta["cluster.id"]})
    # The shell exits with the status of its last command, and `create` fails for a node that exists.
    print(*commands, "get /cluster/id", "quit", sep="\n")


if __name__ == "__main__":
    main()
