"""Starts and stops the members of a real etcd. All exit with this process.

    with Etcd(home, members=3).running() as etcd:
        broker = Broker(home, 1, "thalweg", free_port(), etcd.settings())
        etcd.leader().kill()
        etcd.ctl("get", "--prefix", PREFIX)

A member is a `Node`, with kill, pause, resume, stop and start.
"""

import http.client
import json
import os
import shutil
import ssl
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from functools import cache
from pathlib import Path
from typing import Self

from system.harness.broker import ROOT, HarnessError, free_port
from system.harness.expectation import await_true
from system.harness.keys import Keys
from system.harness.network import LOOPBACK, Place
from system.harness.node import Node

VERSIONS = ("3.4", "current")
# The default of etcd.prefix.
PREFIX = "/thalweg"
USER, PASSWORD, ROOT_PASSWORD = "thalweg", "pa$$w0rd-for-etcd", "root-secret"
# etcd and etcdctl read their flags from the environment too, which may name the developer's own etcd.
WITHOUT_VARIABLES = ("env", *(f"--unset={name}" for name in os.environ if name.startswith(("ETCD_", "ETCDCTL_"))))


@cache
def programs(version: str | None = None) -> Path:
    """The directory with etcd and etcdctl. Without a version it is the one in PATH, or else the current one."""
    if version is None and (found := shutil.which("etcd")) and Path(found).with_name("etcdctl").exists():
        return Path(found).parent
    done = subprocess.run([ROOT / "scripts/install-etcd", version or "current"], capture_output=True, text=True, check=False)
    if done.returncode:
        raise HarnessError(f"scripts/install-etcd failed: {done.stderr.strip()[-1000:]}")
    return Path(done.stdout.strip())


class Member(Node):
    """Serves clients on `port`, and its peers on a free port."""

    def __init__(self, home: Path, number: int, port: int, place: Place, keys: Keys | None) -> None:
        super().__init__(f"etcd member {number}", port, [], home / f"etcd-{number}.log", place)
        self.label, self.data, self.keys = f"etcd-{number}", home / f"etcd-{number}", keys
        self.url = f"{'https' if keys else 'http'}://{self.address}"
        self.peer_url = f"http://{place.host}:{free_port()}"

    def flags(self) -> list[str]:
        flags = [f"--name={self.label}", f"--data-dir={self.data}", f"--listen-client-urls={self.url}",
                 f"--advertise-client-urls={self.url}", f"--listen-peer-urls={self.peer_url}",
                 f"--initial-advertise-peer-urls={self.peer_url}"]
        if self.keys:
            flags += [f"--cert-file={self.keys.home}/server.pem", f"--key-file={self.keys.home}/server.key",
                      f"--trusted-ca-file={self.keys.home}/ca.pem", "--client-cert-auth"]
        return flags

    def get(self, path: str, request: object = None) -> str:
        """The body of an HTTP response; empty if the member does not respond. A `request` is posted as JSON."""
        connection = http.client.HTTPConnection(self.address, timeout=2)
        if self.keys:
            context = ssl.create_default_context(cafile=self.keys.home / "ca.pem")
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            context.load_cert_chain(self.keys.home / "etcd-client-both.pem")
            connection = http.client.HTTPSConnection(self.address, timeout=2, context=context)
        try:
            with closing(connection):
                connection.request("POST" if request else "GET", path, json.dumps(request) if request else None)
                return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException):
            return ""

    def serves(self) -> bool:
        """Whether it is part of a quorum and has no alarm."""
        return '"health":"true"' in self.get("/health")

    def leads(self) -> bool:
        return self.runs and "\netcd_server_is_leader 1\n" in self.get("/metrics")


class Etcd:
    """An etcd cluster. `places` and `ports` have one item per member. With `keys`, clients need TLS and a certificate."""

    name = "etcd"

    def __init__(self, home: Path, members: int = 1, version: str | None = None, places: Sequence[Place] = (),
                 ports: Sequence[int] = (), keys: Keys | None = None, flags: Sequence[str] = ()) -> None:
        self.programs, self.keys, self.has_users = programs(version), keys, False
        if keys:
            # With users enabled, etcd's gateway refuses a certificate that has a common name.
            keys.sign("etcd-client", "brokers", attribute="O")
            both = b"".join((keys.home / f"etcd-client.{kind}").read_bytes() for kind in ("key", "pem"))
            (keys.home / "etcd-client-both.pem").write_bytes(both)
        self.members = [Member(home, at + 1, ports[at] if ports else free_port(), places[at] if places else LOOPBACK, keys)
                        for at in range(members)]
        peers = ",".join(f"{member.label}={member.peer_url}" for member in self.members)
        for member in self.members:
            member.command += [*WITHOUT_VARIABLES, str(self.programs / "etcd"), *member.flags(), f"--initial-cluster={peers}",
                               "--logger=zap", "--auto-compaction-retention=1h", "--bcrypt-cost=4", *flags]

    @property
    def endpoints(self) -> str:
        return ",".join(member.url for member in self.members)

    def settings(self) -> dict[str, object]:
        """What a broker needs to connect. The login is included after `enable_users`."""
        settings: dict[str, object] = {"etcd.endpoints": self.endpoints}
        if self.keys:
            settings |= {"etcd.ssl.truststore.location": self.keys.home / "ca.pem",
                         "etcd.ssl.keystore.location": self.keys.home / "etcd-client-both.pem"}
        return settings | ({"etcd.username": USER, "etcd.password": PASSWORD} if self.has_users else {})

    def serve(self) -> None:
        """Starts or resumes the members that do not run, and waits until all serve."""
        for member in self.members:
            if member.is_paused:
                member.resume()
            if not member.runs:
                member.start()
        for member in self.members:
            member.await_start(member.serves)

    @contextmanager
    def running(self) -> Iterator[Self]:
        """It serves within the block, and is killed after it."""
        try:
            self.serve()
            yield self
        finally:
            self.discard()

    def leader(self) -> Member:
        return await_true("etcd has a leader", lambda: next((member for member in self.members if member.leads()), None))

    def ctl(self, *words: object, member: Member | None = None) -> str:
        """The output of etcdctl, as root, against one member or all that run."""
        asked = [member] if member else [member for member in self.members if member.runs] or self.members
        command = [*WITHOUT_VARIABLES, str(self.programs / "etcdctl"), f"--endpoints={','.join(one.url for one in asked)}",
                   "--dial-timeout=30s", "--command-timeout=30s"]
        if self.keys:
            home = self.keys.home
            command += [f"--cacert={home}/ca.pem", f"--cert={home}/etcd-client.pem", f"--key={home}/etcd-client.key"]
        if self.has_users:
            command.append(f"--user=root:{ROOT_PASSWORD}")
        done = subprocess.run([*command, *map(str, words)], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        if done.returncode:
            raise HarnessError(f"etcdctl {' '.join(map(str, words))}: {done.stderr.strip()[-1000:]}")
        return done.stdout

    def revision(self) -> int:
        return int(json.loads(self.ctl("get", PREFIX, "--write-out=json"))["header"]["revision"])

    def enable_users(self, prefix: str = PREFIX) -> None:
        """From now on clients must log in. USER may read and write below the prefix, and nothing else."""
        for user, password in (("root", ROOT_PASSWORD), (USER, PASSWORD)):
            self.ctl("user", "add", f"{user}:{password}")
            self.ctl("role", "add", user)
            self.ctl("user", "grant-role", user, user)
        self.ctl("role", "grant-permission", USER, "--prefix", "readwrite", f"{prefix}/")
        self.ctl("auth", "enable")
        self.has_users = True

    def check(self) -> None:
        for member in self.members:
            member.check()

    def kill(self) -> None:
        """kill -9 of all members."""
        for member in self.members:
            member.kill()
            member.is_paused = False

    def wipe(self) -> None:
        """Kills all members and deletes their data. `serve` then starts an empty etcd at the same addresses."""
        self.kill()
        for member in self.members:
            shutil.rmtree(member.data)
        self.has_users = False

    def discard(self) -> None:
        for member in self.members:
            member.discard()
