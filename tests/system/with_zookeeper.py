"""Runs a command against a real, empty ZooKeeper: the one bundled with Kafka 3.2.0.

    with-zookeeper COMMAND...

The command finds its HOST:PORT in $THALWEG_ZOOKEEPER. The exit code is the command's, or 1 if ZooKeeper fails.
Needs `tests/system/install-clients kafka 3.2.0`.
"""

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from system.harness.broker import HarnessError, free_port
from system.harness.node import ZooKeeper


def run(command: list[str], home: Path) -> int:
    zookeeper = ZooKeeper(home, free_port())
    try:
        zookeeper.serve()
        code = subprocess.run(command, env={**os.environ, "THALWEG_ZOOKEEPER": zookeeper.address}, check=False).returncode
        zookeeper.check()
        return code
    except HarnessError:
        print(zookeeper.log.read_text(encoding="utf-8"), file=sys.stderr)
        raise
    finally:
        zookeeper.discard()


def main() -> int:
    if len(sys.argv) < 2 or sys.argv[1] in ("-h", "--help"):
        sys.exit(__doc__)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    try:
        with tempfile.TemporaryDirectory(prefix="thalweg-zookeeper.") as home:
            return run(sys.argv[1:], Path(home))
    except (HarnessError, OSError) as error:
        print(f"with-zookeeper: {error}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
