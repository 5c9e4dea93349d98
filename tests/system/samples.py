"""Checks that the samples for ZooKeeper and KRaft keep their data, and follows "Start three brokers with ZooKeeper".

    samples

It uses a copy of the scripts and samples, with other ports and its own /tmp. Requires Kafka 3.2.0 from scripts/install-kafka.
Data and logs are kept after a failure. Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import contextlib
import os
import re
import shutil
import signal
import socket
import sys
import tempfile
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, free_port
from system.harness.shell import documented, eventually, expect, shell, shell_environment

ZOOKEEPER = "scripts/zookeeper-server-start.sh config/zookeeper.properties"
CONTROLLER = "scripts/kafka-controller-start.sh config/controller.properties"
BROKER = "scripts/kafka-server-start.sh config/broker.properties"


def listens(host: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


class Installation:
    def __init__(self, home: Path) -> None:
        self.home, self.zookeeper_port = home, free_port()
        self.port = next(port for port in iter(free_port, None) if not any(listens("127.0.0.1", port + n) for n in range(5)))
        shutil.copytree(ROOT / "scripts", home / "scripts", symlinks=True)
        shutil.copytree(ROOT / "config", home / "config")
        for file in (*home.glob("config/*.properties"), *home.glob("scripts/*-start.sh"), home / "scripts/lib/java-server.sh"):
            file.write_text(self.localized(file.read_text(encoding="utf-8")), encoding="utf-8")

    def localized(self, text: str) -> str:
        text = text.replace("/tmp/", f"{self.home}/tmp/").replace("2181", str(self.zookeeper_port))
        return re.sub(r"\b909(\d)\b", lambda port: str(self.port + int(port[1])), text)

    def run(self, commands: str, code: int = 0) -> str:
        return shell(self.localized(commands), self.home, shell_environment() | {"KAFKA_HEAP_OPTS": "-Xmx128m"}, code)

    def servers(self) -> list[int]:
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                is_server = (process / "comm").read_text().strip() in ("java", "thalweg-server")
                if is_server and (process / "cwd").resolve().is_relative_to(self.home.resolve()):
                    found.append(int(process.name))
        return found

    def kill(self) -> None:
        for pid in self.servers():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def data_under_tmp_is_named_and_not_replaced(installation: Installation) -> None:
    for command, key, name in ((ZOOKEEPER, "dataDir", "zookeeper"), (CONTROLLER, "log.dirs", "kraft-controller-logs"),
                               (BROKER, "log.dirs", "kraft-broker-logs")):
        former = installation.home / "tmp" / name
        former.mkdir(parents=True)
        (former / "meta.properties").touch()
        said = installation.run(command, 1)
        expect(f"`{command}` prints the line to set", f"  {key}={former}\n" in said, said)
    for page, store in (("docs/zookeeper.md", "ZooKeeper"), ("docs/kraft.md", "KRaft")):
        installation.run(documented(ROOT / page, f"## Start three brokers with {store}")[0], 1)
    expect("nothing is created", not (installation.home / "data").exists(), "data/")


def a_start_in_another_directory_is_refused(installation: Installation) -> None:
    for command in (ZOOKEEPER, CONTROLLER):
        said = installation.run(f"cd config && ../{command.replace('config/', '')}", 1)
        expect(f"`{command}` names the installation", f"Start this script in {installation.home}" in said, said)
    expect("nothing is created", not (installation.home / "config/data").exists(), "config/data/")


def the_zookeeper_recipe_is_on_loopback_and_outside_tmp(installation: Installation) -> None:
    home = installation.home
    installation.run(documented(ROOT / "docs/zookeeper.md", "## Start three brokers with ZooKeeper")[0])
    logs = [home / f"logs/{n}/kafkaServer.out" for n in (1, 2, 3)]
    eventually("the brokers start", lambda: all(log.exists() and "started: cluster" in log.read_text("utf-8") for log in logs))
    for port in (installation.zookeeper_port, *range(installation.port + 2, installation.port + 5)):
        # A socket on all addresses would accept this one too.
        expect(f"port {port} has one address", listens("127.0.0.1", port) and not listens("127.0.0.2", port), "another")
    stored = sorted(path.name for path in (home / "data").iterdir())
    expect("all data is in data/", stored == ["thalweg-1", "thalweg-2", "thalweg-3", "zookeeper"], stored)
    mode = (home / "data/zookeeper").stat().st_mode
    expect("other users cannot read ZooKeeper's data", not mode & 0o007, oct(mode))


def main() -> int:
    if sys.argv[1:]:
        sys.exit(__doc__)
    for check in (data_under_tmp_is_named_and_not_replaced, a_start_in_another_directory_is_refused,
                  the_zookeeper_recipe_is_on_loopback_and_outside_tmp):
        installation = Installation(Path(tempfile.mkdtemp(prefix="thalweg-samples.")).resolve())
        try:
            check(installation)
        except HarnessError as error:
            print(f"samples: {error}\ndata and logs are in {installation.home}", file=sys.stderr)
            return 1
        finally:
            installation.kill()
        shutil.rmtree(installation.home, ignore_errors=True)
        print(f"ok  {check.__name__.replace('_', ' ')}", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
