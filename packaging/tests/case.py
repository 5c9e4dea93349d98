"""What the tests of the image share: containers that are removed afterwards, and a client outside them."""

import subprocess
import unittest
import urllib.request
from pathlib import Path
from typing import Any

import yaml
from container import TIMEOUT_S, Container, Options, new_directory

REPOSITORY = Path(__file__).resolve().parents[2]


def kcat(port: int, *arguments: str, stdin: str = "") -> str:
    command = ["kcat", "-b", f"localhost:{port}", "-X", "broker.address.family=v4", "-m", "30", *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, f"{command} failed:\n{done.stderr}"
    return done.stdout


def answers(container: Container, path: str, port: int = 9405) -> bool:
    """Whether an HTTP probe from outside the container succeeds."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        direct.open(f"http://{container.address}:{port}{path}", timeout=5).close()
    except OSError:
        return False
    return True


def compose_services(path: Path) -> dict[str, Options]:
    """The brokers of a compose file, each with new volumes."""
    services: dict[str, Any] = yaml.safe_load(path.read_text())["services"]
    return {
        name: Options(
            hostname=service.get("hostname", name),
            environment={key: str(value) for key, value in service["environment"].items()},
            ports={int(port.split(":")[-2]): int(port.split(":")[-1]) for port in service["ports"]},
            volumes={
                target: path.parent / source if source.startswith(".") else new_directory()
                for source, target in (volume.split(":") for volume in service.get("volumes", []))
            },
        )
        for name, service in services.items()
        if not name.startswith(("zookeeper", "etcd-"))
    }


class ImageCase(unittest.TestCase):
    def start(self, options: Options) -> Container:
        container = Container(options)
        self.addCleanup(container.remove)
        return container

    def start_broker(self, options: Options) -> Container:
        container = self.start(options)
        container.wait_for_log("Kafka Server started")
        return container

    def assert_round_trip(self, port: int, *options: str) -> None:
        kcat(port, "-P", "-t", "events", *options, stdin="my first event\n")
        self.assert_stored(port, *options)

    def assert_stored(self, port: int, *options: str) -> None:
        self.assertEqual(kcat(port, "-C", "-t", "events", "-o", "beginning", "-c", "1", *options), "my first event\n")
