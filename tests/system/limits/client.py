"""A broker with SASL, an authorizer and a memory cap, and connections to it."""

import os
import re
from pathlib import Path

from system.harness import wire
from system.harness.broker import Server, free_port
from system.harness.expectation import expect

MEMORY_BYTES_MAX = 512 << 20
# Far above what linear work needs, and far below what one quadratic request takes. The kernel ends the broker there.
CPU_SECONDS_MAX = 300
TIMEOUT_S = 60
PASSWORD = "the-right-password"
SASL_HANDSHAKE, SASL_AUTHENTICATE = 17, 36


def cpu_seconds(server: Server) -> float:
    """The user and system time of the running server."""
    fields = Path(f"/proc/{server.pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Broker:
    """`admin` is a super user, `nobody` has no rights."""

    def __init__(self, home: Path) -> None:
        self.home, self.metrics_port = home, free_port()
        self.server = Server(home / "data", home / "server.log")
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        self.server.settings = {
            "listeners": f"SASL_PLAINTEXT://{self.server.bootstrap}",
            "security.inter.broker.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config":
                f'{module} required user_admin="{PASSWORD}" user_nobody="{PASSWORD}";',
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "super.users": "User:admin",
            "delegation.token.secret.key": "key",
            "cluster.mode": "standalone",
            "metrics.listener": f"127.0.0.1:{self.metrics_port}",
            "num.shards": 2,
            "cache.bytes": 32 << 20,
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 0,
            "connection.failed.authentication.delay.ms": 1,
        }

    def start(self) -> None:
        limits = ("prlimit", f"--data={MEMORY_BYTES_MAX}", f"--cpu={CPU_SECONDS_MAX}", "--core=0")
        # The limit counts writable pages, used or not. By default the allocator maps 32 MiB at once for some threads.
        self.server.start(through=("env", "MIMALLOC_EAGER_COMMIT=0", *limits))

    def connect(self) -> wire.Connection:
        return wire.Connection(self.server.bootstrap, timeout_s=TIMEOUT_S)

    def log_in(self, user: str = "admin") -> wire.Connection:
        connection = self.connect()
        expect(authenticate(connection, user, PASSWORD) == 0, f"{user} cannot log in")
        return connection

    def peak_mib(self) -> int:
        status = Path(f"/proc/{self.server.pid}/status").read_text(encoding="utf-8")
        return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) >> 10

    def log(self) -> str:
        """Without the command line."""
        text: str = self.server.log.read_text(encoding="utf-8", errors="replace")
        return text.partition("\n")[2]


def authenticate(connection: wire.Connection, user: str, password: str) -> int:
    """The error code of a login with PLAIN."""
    connection.ask(SASL_HANDSHAKE, 1, wire.string("PLAIN"))
    return int(connection.ask(SASL_AUTHENTICATE, 1, wire.sized(f"\0{user}\0{password}".encode())).i16())
