#!/usr/bin/env python3
"""What committed offsets leave behind: commits_then_start.py [--commits N] [--groups N] [--directory DIR]

Commits N offsets (ten millions by default) of 500 partitions in the names of a few groups, and tells how much __consumer_offsets
takes on disk from second to second, until compaction has caught up; then how long a start takes until every group's offsets are
served, after a clean stop and after kill -9, three times each.
"""

import argparse
import shutil
import tempfile
import threading
import time
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, Server

PARTITIONS = 500
TOPIC = "ten-million"


def commit_all(server, group, rounds):
    with wire.Connection(server.bootstrap, timeout_s=60) as connection:
        for offset in range(1, rounds + 1):
            error = wire.commit_offset(connection, group, TOPIC, offset, range(PARTITIONS))
            if error:
                raise HarnessError(f"a commit of {group} got the error {error}")


def mib(directory):
    files = directory.glob("__consumer_offsets-*/*.log")
    return sum(file.stat().st_blocks * 512 for file in files if file.exists()) / 2**20


def start(server, groups, expected):
    """Seconds until the last group's last partition is served."""
    began = time.monotonic()
    server.start()
    with wire.Connection(server.bootstrap) as connection:
        for group in groups:
            found = wire.loaded_offset(connection, group, TOPIC, PARTITIONS - 1)
            if found != (0, expected):
                raise HarnessError(f"{group} has (error, offset) {found}, committed was {expected}")
    return time.monotonic() - began


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--commits", type=int, default=10_000_000)
    parser.add_argument("--groups", type=int, default=4)
    parser.add_argument("--directory", type=Path, help="where the data goes (a new directory below it)")
    options = parser.parse_args()
    home = Path(tempfile.mkdtemp(prefix="thalweg-commits.", dir=options.directory))
    server = Server(home / "data", home / "server.log", {"num.shards": 2})
    groups = [f"group-{number}" for number in range(options.groups)]
    rounds = options.commits // PARTITIONS // options.groups
    try:
        server.start()
        with wire.Connection(server.bootstrap) as connection:
            wire.create_topic(connection, TOPIC, PARTITIONS)
            wire.find_coordinator(connection, groups[0])
        began = time.monotonic()
        workers = [threading.Thread(target=commit_all, args=(server, group, rounds)) for group in groups]
        for worker in workers:
            worker.start()
        most = 0
        while any(worker.is_alive() for worker in workers):
            time.sleep(1)
            most = max(most, mib(home / "data"))
        print(f"{rounds * PARTITIONS * options.groups:,} commits in {time.monotonic() - began:.0f} s; at most {most:.0f} MiB", flush=True)
        for _ in range(8):
            print(f"  {time.monotonic() - began:.0f} s: {mib(home / 'data'):.0f} MiB", flush=True)
            time.sleep(5)
        for name, end in 3 * [("a clean stop", server.stop), ("kill -9", server.kill)]:
            end()
            print(f"start after {name}: {start(server, groups, rounds):.2f} s", flush=True)
        server.stop()
    finally:
        server.discard()
        shutil.rmtree(home)


if __name__ == "__main__":
    main()
