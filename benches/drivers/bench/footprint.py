"""The memory, disk space, threads and wake-ups of a broker: empty and idle, and after a burst of records."""

import time
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, Server

TOPIC = "burst"
PARTITIONS = 64
BATCH_RECORDS, RECORD_BYTES, BATCHES = 16, 1000, 640
WATCH_S = 2
MIB = 1 << 20


def measure(server: Server, idle_s: float) -> dict[str, float]:
    started_s = server.start()
    time.sleep(idle_s)
    empty = {"start, ms": started_s * 1000, **use(server, "empty"), **activity(server)}
    burst(server)
    time.sleep(1)
    after = use(server, "after 10 MB")
    del after["after 10 MB: memory, MiB"]
    return {**empty, "after 10 MB: peak memory, MiB": status(Path(f"/proc/{server.pid}"), "VmHWM") / 1024, **after}


def status(task: Path, field: str) -> int:
    fields = dict(line.split(":", 1) for line in (task / "status").read_text().splitlines())
    return int(fields[field].split()[0])


def use(server: Server, when: str) -> dict[str, float]:
    process = Path(f"/proc/{server.pid}")
    return {
        f"{when}: memory, MiB": status(process, "VmRSS") / 1024,
        f"{when}: disk, MiB": sum(path.stat().st_blocks * 512 for path in server.directory.rglob("*")) / MIB,
        f"{when}: threads": status(process, "Threads"),
    }


def schedules(server: Server) -> dict[str, tuple[int, int]]:
    """By thread: nanoseconds on a CPU, and how often it was scheduled."""
    found = {}
    for task in Path(f"/proc/{server.pid}/task").iterdir():
        try:
            ran_ns, _, times = map(int, (task / "schedstat").read_text().split())
        except (FileNotFoundError, ProcessLookupError):
            continue
        found[task.name] = (ran_ns, times)
    return found


def activity(server: Server) -> dict[str, float]:
    before = schedules(server)
    time.sleep(WATCH_S)
    after = schedules(server)
    ran_ns, times = (sum(now[at] - before.get(task, (0, 0))[at] for task, now in after.items()) for at in (0, 1))
    return {"empty: wake-ups per second": times / WATCH_S, "empty: CPU, ms per second": ran_ns / 1e6 / WATCH_S}


def burst(server: Server) -> None:
    batch = wire.batch([bytes(RECORD_BYTES)] * BATCH_RECORDS)
    with wire.Connection(server.bootstrap, 60) as connection:
        errors = [wire.create_topic(connection, TOPIC, PARTITIONS)]
        errors += [wire.produce(connection, TOPIC, batch, partition=number % PARTITIONS)[0] for number in range(BATCHES)]
    if any(errors):
        raise HarnessError(f"the burst was refused with errors {set(errors) - {0}}")
