"""Starts a cluster on existing data directories, runs a command against it, and stops it cleanly.

    with-stored-cluster DIR [KEY=VALUE...] -- COMMAND...

DIR has the data of ZooKeeper in zk/, of the current etcd in etcd-1/ or of etcd 3.4 in etcd/, and the log directories of broker N
in bN*/. KEY=VALUE are settings of all brokers. The command runs once every partition has kept its leader and a full ISR for some
seconds, and finds a broker's HOST:PORT in $BOOTSTRAP. The exit code is the command's, or 1 if the cluster fails. Logs are written
to DIR.
"""

import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

from system.harness.broker import HarnessError, free_port
from system.harness.etcd import Etcd
from system.harness.node import Broker, ZooKeeper
from system.harness.store import Store, connection, members
from system.harness.view import look

STABLE_S = 4


def has_no_brokers(store: Store) -> bool:
    """The stored sessions have expired. Until then they register addresses that may be somebody else's on this machine."""
    if isinstance(store, Etcd):
        return "found 0 leases" in store.ctl("lease", "list")
    with socket.create_connection((store.place.host, store.port), timeout=10) as zookeeper:
        zookeeper.sendall(b"dump")
        return b"Sessions with Ephemerals (0)" in zookeeper.makefile("rb").read()


def is_in_sync(asked: Broker, brokers: list[Broker]) -> bool:
    found = look(asked, None)
    return found is not None and len(found.brokers) == len(brokers) and bool(found.partitions) and all(
        partition.leader >= 0 and partition.in_sync == partition.replicas for partition in found.partitions)


def is_stable(brokers: list[Broker]) -> bool:
    """Leaders move back to their preferred replicas soon after the ISRs are full. A new leader's high watermark then lags until
    its followers have fetched, and its coordinators have to load."""
    before = [look(asked, None) for asked in brokers]
    for _ in range(STABLE_S * 4):
        time.sleep(0.25)
        if [look(asked, None) for asked in brokers] != before:
            return False
    return all(is_in_sync(asked, brokers) for asked in brokers)


def stored_metadata(home: Path) -> Store:
    """An etcd has the version that wrote its data, because an upgrade cannot skip a minor version."""
    if (home / "etcd-1").exists():
        return Etcd(home, version="current")
    if (home / "etcd").exists():
        return Etcd(home, version="3.4", flags=[f"--data-dir={home / 'etcd'}"])
    return ZooKeeper(home, free_port(), more={"dataDir": home / "zk", "4lw.commands.whitelist": "srvr,dump"})


def run(home: Path, settings: dict[str, str], command: list[str]) -> int:
    store = stored_metadata(home)
    brokers = [Broker(home, int(disk.name[1:]), "thalweg", free_port(),
                      {**connection(store), **settings, "log.dirs": ",".join(map(str, sorted(home.glob(f"{disk.name}*"))))})
               for disk in sorted(home.glob("b[0-9]"))]
    if not brokers:
        raise HarnessError(f"{home} has no log directory b0, b1, ...")
    try:
        store.serve()
        members(store)[0].await_start(lambda: has_no_brokers(store))
        for broker in brokers:
            broker.start()
        for broker in brokers:
            broker.await_start(lambda: all(is_in_sync(asked, brokers) for asked in brokers))
        brokers[0].await_start(lambda: is_stable(brokers))
        code = subprocess.run(command, env={**os.environ, "BOOTSTRAP": brokers[0].address}, check=False).returncode
        for broker in brokers:
            broker.ask_to_stop()
        for broker in brokers:
            broker.await_stop()
        return code
    finally:
        for node in (*brokers, *members(store)):
            node.discard()


def main() -> int:
    words = sys.argv[1:]
    split = words.index("--") if "--" in words else 0
    if split in (0, len(words) - 1) or not all("=" in setting for setting in words[1:split]):
        sys.exit(__doc__)
    settings = dict(setting.split("=", 1) for setting in words[1:split])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        return run(Path(words[0]).resolve(), settings, words[split + 1:])
    except (HarnessError, OSError) as error:
        print(f"with-stored-cluster: {error}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
