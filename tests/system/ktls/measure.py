"""Compares the CPU cost of kernel and user-space TLS.

Runs in the virtual machine of tests/run ktls, whose clock counts instructions.

    measure.py HOME
"""

import shutil
import statistics
import sys
from pathlib import Path

from system.harness.broker import Server, free_port, measure
from system.ktls.guest import counted, expect

ROUNDS = 2
# Batches, and the records in them.
SIZES = {"16KiB": "1KiB", "1MiB": "16KiB"}
LIMIT_S = 1200
WAYS = ("nobody", "the kernel", "the server")


def look(keys: Path, work: Path, way: str) -> dict[tuple[str, str], float]:
    """Instructions for each byte of batches that are written and read."""
    port = free_port()
    server = Server(work / "data", work / "server.log")
    server.settings = {
        "listeners": f"PLAINTEXT://{server.bootstrap},SSL://127.0.0.1:{port}", "num.shards": 1, "idle.poll.us": 0,
        "message.max.bytes": 2 << 20, "cache.bytes": 512 << 20, "log.cleaner.dedupe.buffer.size": 64 << 20,
        "ssl.keystore.type": "PEM", "ssl.keystore.location": keys / "server-both.pem",
        "tls.kernel.enable": str(way == "the kernel").lower(),
    }
    client = work / "client.properties"
    trust = f"ssl.truststore.type=PEM\nssl.truststore.location={keys}/ca.pem\n"
    client.write_text(f"security.protocol=SSL\n{trust}", encoding="utf-8")
    server.start()
    before, found = counted("TlsTxSw"), {}
    for batch, record in SIZES.items():
        options = ["--topic", f"t-{batch}", "--batch-bytes", batch, "--record-size", record, "--server-pid", server.pid,
                   "--warmup", "100ms", "--duration", "500ms", *([] if way == "nobody" else ["--command-config", client])]
        address = server.bootstrap if way == "nobody" else f"127.0.0.1:{port}"
        reads = ["--producers", 0, "--consumers", 1, "--from", "earliest", "--replay"]
        writes = ("written", "bytes_per_second", ["--create-topics"])
        for what, rate, more in (writes, ("read", "consumed_bytes_per_second", reads)):
            told = measure(address, work / "load.log", work / "load.json", *options, *more, timeout_s=LIMIT_S)["result"]
            found[what, batch] = told["server_cpu_seconds"] * 1e9 / (told[rate] * told["window_seconds"])
    expect(f"{way} did not encrypt", (counted("TlsTxSw") > before) == (way == "the kernel"))
    server.stop()
    shutil.rmtree(work / "data")
    return found


def main(home: str) -> None:
    work = Path("/tmp/measure")
    work.mkdir()
    found: dict[tuple[str, str, str], list[float]] = {}
    for _ in range(ROUNDS):
        for way in WAYS:
            for (what, batch), cost in look(Path(home) / "keys", work, way).items():
                found.setdefault((batch, what, way), []).append(cost)
    for (batch, what, way), costs in sorted(found.items()):
        median, spread = statistics.median(costs), max(costs) - min(costs)
        print(f"{what:7} in batches of {batch:5}, encrypted by {way:10}: {median:5.2f} instructions/byte (+-{spread / 2:.2f})")


if __name__ == "__main__":
    main(*sys.argv[1:])
