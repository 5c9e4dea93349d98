"""Which I/O driver a server runs on."""

import functools
import re
import tempfile
import urllib.request
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, Server, free_port

# A link to tests/run, because tests/system/startup needs a command of one word.
WITHOUT_IO_URING = ROOT / "tests/system/harness/without-io-uring"
NO_IO_URING = "io_uring is not available"


def running_driver(metrics_port: int) -> str:
    """`uring` or `epoll`, according to the server's metrics."""
    with urllib.request.urlopen(f"http://127.0.0.1:{metrics_port}/metrics", timeout=10) as response:
        found = re.search(r'^thalweg_io_driver_info\{driver="(\w+)"\} 1$', response.read().decode(), re.MULTILINE)
    if not found:
        raise HarnessError("the metrics name no I/O driver")
    return found[1]


@functools.cache
def has_io_uring() -> bool:
    """Whether a server selects io_uring on this machine."""
    with tempfile.TemporaryDirectory(prefix="thalweg-driver.") as home:
        port = free_port()
        server = Server(Path(home, "data"), Path(home, "server.log"), {"num.shards": 1, "metrics.listener": f"127.0.0.1:{port}"})
        try:
            server.start()
            return running_driver(port) == "uring"
        finally:
            server.discard()
