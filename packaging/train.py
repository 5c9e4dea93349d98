"""Runs an instrumented server under a mix of loads, for profile-guided optimisation. It uses only loopback, and takes about 30 s.

    THALWEG_SERVER=SERVER THALWEG_LOADGEN=LOADGEN PYTHONPATH=tests python3 packaging/train.py DIRECTORY

Each server writes its profile to DIRECTORY when it stops. Its log directory is there too while it runs.
"""

import os
import shutil
import sys
import tempfile
from pathlib import Path

from system.harness.broker import HarnessError, Server, measure

# None is a row of the benchmark table, so that the table does not measure what was trained.
LOADS = (
    "--producers 32 --partitions 24 --batch-bytes 2KiB --record-size 200 --in-flight 2",
    "--producers 8 --partitions 8 --batch-bytes 4KiB --record-size 500 --consumers 4 --idempotent --keys 100",
    "--producers 4 --partitions 4 --batch-bytes 256KiB --consumers 2",
    "--producers 4 --partitions 2 --batch-bytes 128KiB",
    "--producers 8 --partitions 16 --batch-bytes 32KiB --rate 20MB/s --linger 1ms --consumers 2 --acks 1",
)
# I/O driver and shards. `auto` is io_uring where the machine has it.
SERVERS = (("auto", 1), ("auto", 2), ("epoll", 1))
# Segments roll within a load, and are deleted if it has no consumers.
SETTINGS = {"log.segment.bytes": 32 << 20, "log.retention.bytes": 16 << 20, "log.segment.delete.delay.ms": 100,
            "log.retention.check.interval.ms": 500, "log.initial.task.delay.ms": 0}


def train(work: Path, driver: str, shards: int) -> None:
    server = Server(work / "data", work / "server.log", {**SETTINGS, "io.driver": driver, "num.shards": shards})
    try:
        server.start()
        for durability in ("disk", "os"):
            for number, load in enumerate(LOADS):
                topic = f"--topic {durability}-{number} --create-topics --delete-topics --topic-config durability={durability}"
                if "--consumers" in load:
                    # Retention would overtake a consumer that lags, which fails the load.
                    topic += " --topic-config retention.bytes=-1"
                arguments = f"{topic} --warmup 0s --duration 700ms {load}".split()
                measure(server.bootstrap, work / "load.log", work / "load.json", *arguments, timeout_s=120)
        server.stop()
    finally:
        server.discard()


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    directory = Path(sys.argv[1]).resolve()
    os.environ["LLVM_PROFILE_FILE"] = str(directory / "%p.profraw")
    for driver, shards in SERVERS:
        # After a failure it stays, since the error names a log in it.
        work = tempfile.mkdtemp(dir=directory)
        train(Path(work), driver, shards)
        shutil.rmtree(work)


if __name__ == "__main__":
    try:
        main()
    except HarnessError as error:
        sys.exit(f"The training run failed: {error}. To build without it, run scripts/package --no-pgo")
