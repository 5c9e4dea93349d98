"""Follows "On three machines" of docs/cluster.md, and checks who can use the resulting cluster.

    three-machines [--etcd VERSION]

Each machine is a directory and a loopback address. Only host names, wildcard addresses and ports are replaced. Requires openssl.
Data and logs are kept after a failure. Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import argparse
import re
import shutil
import socket
import ssl
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, free_port
from system.harness.etcd import VERSIONS, programs
from system.harness.node import Node
from system.harness.shell import documented, eventually, expect, shell, shell_environment

MACHINES = (1, 2, 3)
API_VERSIONS = bytes.fromhex("0000000a" "0012" "0000" "00000001" "ffff")
VERSION = b"GET /version HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\n\r\n"


class Recipe:
    def __init__(self, home: Path, version: str) -> None:
        self.home, self.ports = home, {printed: free_port() for printed in (9092, 2379, 2380)}
        self.issue, self.etcd, self.broker, self.use = documented(ROOT / "docs/cluster.md", "### On three machines")
        self.environment = {name: value for name, value in shell_environment().items() if not name.startswith("ETCD")}
        self.environment["PATH"] = f"{programs(version)}:{self.environment['PATH']}"
        (home / "scripts").symlink_to(ROOT / "scripts")

    def on(self, machine: int, commands: str) -> str:
        commands = commands.replace("host=host1", f"host=host{machine}").replace("id=1 ", f"id={machine} ")
        commands = re.sub(r"\bhost(\d)\b", r"127.0.0.\1", commands).replace("0.0.0.0", f"127.0.0.{machine}")
        return re.sub(r":(9092|2379|2380)\b", lambda port: f":{self.ports[int(port[1])]}", commands)

    def run(self, commands: str, code: int = 0) -> str:
        """On the operator's own machine."""
        return shell(self.on(1, commands), self.home, self.environment, code)

    def server(self, machine: int, name: str, commands: str) -> Node:
        directory = self.home / f"host{machine}"
        command = ["env", "-i", "-C", str(directory), *(f"{key}={value}" for key, value in self.environment.items()),
                   "bash", "-ec", self.on(machine, re.sub(r"(?m)^ *(etcd|kafka-server-start\.sh) ", r"exec \1 ", commands))]
        return Node(f"{name} {machine}", 0, command, directory / f"{name}.log")

    def responds(self, machine: int, port: int, identity: Path | None, tls: bool = True) -> bool:
        context = ssl.create_default_context(cafile=self.home / "certificates/server/ca.pem")
        if identity:
            context.load_cert_chain(identity)
        host = f"127.0.0.{machine}"
        try:
            with socket.create_connection((host, self.ports[port]), timeout=30) as plain:
                connection = context.wrap_socket(plain, server_hostname=host) if tls else plain
                with connection:
                    connection.sendall(API_VERSIONS if port == 9092 else VERSION)
                    response = connection.recv(100)
        except (ConnectionError, ssl.SSLError):
            return False
        return response[4:8] == API_VERSIONS[8:12] if port == 9092 else response.startswith(b"HTTP/1.1 200")


def check_access(recipe: Recipe) -> None:
    recipe.run("mkdir other && cd other && ../scripts/issue-certificate server host1 host2 host3")
    server, client, other = (recipe.home / directory / "identity.pem" for directory in (
        "certificates/server", "certificates/clients/admin", "other/certificates/server"))
    for machine in MACHINES:
        for port in recipe.ports:
            admitted = [identity for identity in (server, client, other, None) if recipe.responds(machine, port, identity)]
            expected = [server, client] if port == 9092 else [server]
            expect(f"port {port} of machine {machine} admits only {expected}", admitted == expected, admitted)
            expect(f"port {port} of machine {machine} requires TLS", not recipe.responds(machine, port, None, tls=False), "none")
    readable = [path for path in (recipe.home / "certificates").rglob("*") if path.stat().st_mode & 0o077]
    expect("only their owner can read the keys", not readable, readable)


def check_records(recipe: Recipe) -> None:
    """With a certificate that is issued later, after the servers' has been renewed."""
    recipe.run("scripts/issue-certificate renew host3 ::1 && scripts/issue-certificate renew")
    recipe.run("scripts/issue-certificate client app")
    names = recipe.run("openssl x509 -in certificates/server/identity.pem -noout -ext subjectAltName")
    expect("a renewal keeps the names", names.count(",") == 3 and "IP Address:0:0:0:0:0:0:0:1\n" in names, names)
    topic, settings = "--bootstrap-server host2:9092 --topic events", "certificates/clients/app/client.properties"
    describe = f"kafka-topics.sh {topic} --command-config {settings} --describe"
    eventually("three replicas are in sync", lambda: len(re.findall(r"Isr: \d,\d,\d", recipe.run(describe))) == 3)
    recipe.run(f"echo hello | kafka-console-producer.sh {topic} --producer.config {settings}")
    said = recipe.run(f"kafka-console-consumer.sh {topic} --consumer.config {settings} --from-beginning --max-messages 1")
    expect("the record is read", said == "hello\n", said)


def check_mistakes(recipe: Recipe) -> None:
    for command, words in (("scripts/issue-certificate server host1:9092", "without a port"),
                           ("scripts/issue-certificate client ../server", "only letters"),
                           ("mkdir far && cd far && ../scripts/issue-certificate renew", "where you have run"),
                           ("mkdir new && cd new && ../scripts/issue-certificate client app", "where you have run")):
        said = recipe.run(command, 1)
        expect(f"`{command}` says {words}", words in said, said)


def follow(recipe: Recipe) -> None:
    recipe.run(recipe.issue)
    expect("etcd compacts", "--auto-compaction-retention=" in recipe.etcd, recipe.etcd)
    for machine in MACHINES:
        shutil.copytree(recipe.home / "certificates/server", recipe.home / f"host{machine}/server")
    members = [recipe.server(machine, "etcd", recipe.etcd) for machine in MACHINES]
    brokers = [recipe.server(machine, "broker", recipe.broker) for machine in MACHINES]

    def have_started() -> bool:
        for node in members + brokers:
            node.check()
        return all("started: cluster" in broker.logged() for broker in brokers)

    with ExitStack() as running:
        for node in members + brokers:
            running.callback(node.discard)
            node.start()
        eventually("the brokers start", have_started)
        recipe.run(recipe.use)
        check_access(recipe)
        check_records(recipe)
    check_mistakes(recipe)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--etcd", choices=VERSIONS, default="current", help="the version of etcd")
    version = parser.parse_args().etcd
    home = Path(tempfile.mkdtemp(prefix="thalweg-three-machines."))
    try:
        follow(Recipe(home, version))
    except (HarnessError, OSError) as error:
        print(f"three-machines: {error}\ndata and logs are in {home}", file=sys.stderr)
        return 1
    shutil.rmtree(home)
    print("ok  the recipe starts a cluster whose ports all require a certificate")
    return 0


if __name__ == "__main__":
    sys.exit(main())
