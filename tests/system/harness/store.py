"""The store of a cluster's metadata, for programs that run on both ZooKeeper and etcd."""

import argparse
from collections.abc import Sequence

from system.harness.etcd import VERSIONS, Etcd
from system.harness.node import Node, ZooKeeper

# Both have `name`, `serve`, `check` and `discard`.
Store = ZooKeeper | Etcd
STORES = ("zookeeper", "etcd")


def parse_with_store(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Parses the command line, with the options `store` and `etcd_version` added."""
    parser.add_argument("--store", choices=STORES, default="zookeeper", help="where the metadata is (%(default)s)")
    parser.add_argument("--etcd-version", choices=VERSIONS, help="of scripts/install-etcd (the etcd in PATH, or else current)")
    options = parser.parse_args()
    if options.etcd_version and options.store != "etcd":
        parser.error("--etcd-version needs --store etcd")
    return options


def members(store: Store) -> Sequence[Node]:
    return store.members if isinstance(store, Etcd) else [store]


def connection(store: Store, session_ms: int | None = None) -> dict[str, object]:
    """The settings of a broker that uses the store."""
    settings: dict[str, object] = store.settings() if isinstance(store, Etcd) else {"zookeeper.connect": store.address}
    timeouts = {"connection": 60_000, "session": session_ms}
    return settings | {f"{store.name.lower()}.{name}.timeout.ms": ms for name, ms in timeouts.items() if ms}
