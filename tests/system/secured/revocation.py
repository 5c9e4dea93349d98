"""The recipes of docs/security.md for a leaked and for a lost password, on a standalone broker with one super user."""

import re
import shutil
import subprocess
from pathlib import Path

from system.harness.broker import HarnessError, free_port, program
from system.harness.keys import run
from system.harness.node import Standalone
from system.harness.shell import eventually
from system.secured import delegation

SCRAM = "SCRAM-SHA-512"
TOPIC = "orders"


def login(user: str, password: str) -> str:
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    return f'sasl.mechanism={SCRAM}\nsasl.jaas.config={module} required username="{user}" password="{password}";\n'


ADMIN = login("admin", "first")


def expect(result: tuple[int, str], part: str = "", *, fails: bool = False) -> str:
    code, said = result
    if bool(code) != fails or part not in said:
        wanted = "a failure" if fails else "success"
        raise HarnessError(f"expected {wanted} with {part!r}, got code {code}: {said.strip()[-600:]}")
    return said


class Rig:
    def __init__(self, home: Path) -> None:
        self.home, port = home, free_port()
        self.server = Standalone(home, port, delegation.SETTINGS | {
            "listeners": f"SASL_PLAINTEXT://127.0.0.1:{port}",
            "security.inter.broker.protocol": "SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": SCRAM,
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "super.users": "User:admin",
            "log.dirs": home / "data",
            "broker.id": 0,
            "num.shards": 2,
        })

    def storage(self, *words: str, password: str) -> tuple[int, str]:
        return run(program("thalweg"), "storage", *words, "--config", self.home / "server.properties",
                   "--add-scram-file", "/dev/stdin", feed=f"{SCRAM}=[name=admin,password={password}]")

    def command(self, name: str, settings: str, option: str = "--command-config") -> list[str]:
        config = self.home / f"{name}.properties"
        config.write_text(f"security.protocol=SASL_PLAINTEXT\n{settings}", encoding="utf-8")
        return [program("thalweg"), name, "--bootstrap-server", self.server.address, option, str(config)]

    def tool(self, name: str, settings: str, *words: str) -> tuple[int, str]:
        return run(*self.command(name, settings), *words)

    def set_password(self, user: str, password: str) -> None:
        expect(self.tool("configs", ADMIN, "--alter", "--user", user, "--add-config", f"{SCRAM}=[password={password}]"))

    def delete(self, user: str) -> tuple[int, str]:
        return self.tool("configs", ADMIN, "--alter", "--user", user, "--delete-config", SCRAM)

    def records(self) -> list[str]:
        command = self.command("console-consumer", ADMIN, "--consumer.config")
        _, said = run(*command, "--topic", TOPIC, "--partition", "0", "--offset", "earliest", "--timeout-ms", "2000")
        return re.findall(r"^record-\w+", said, re.MULTILINE)


def an_idle_session_ends_with_its_password(rig: Rig, *, deletes: bool) -> None:
    rig.set_password("app", "leaked")
    command = [*rig.command("console-producer", login("app", "leaked"), "--producer.config"), "--topic", TOPIC]
    before, log = f"record-{deletes}", rig.home / "producer.log"
    with log.open("wb") as errors, subprocess.Popen(command, stdin=subprocess.PIPE, stderr=errors, text=True) as producer:
        try:
            print(before, file=producer.stdin, flush=True)
            eventually("the first record is written", lambda: before in rig.records())
            if deletes:
                expect(rig.delete("app"))
            rig.set_password("app", "fresh")
            print("record-revoked", file=producer.stdin, flush=True)
            eventually("the producer must log in again, and fails", lambda: b"Authentication failed" in log.read_bytes())
        finally:
            producer.kill()
    if "record-revoked" in rig.records():
        raise HarnessError("a session has written a record after its password was replaced")


def a_token_ends_by_a_super_user_or_with_its_owner(rig: Rig) -> None:
    rig.set_password("team", "secret")
    for deletes in (False, True):
        said = expect(rig.tool("delegation-tokens", login("team", "secret"), "--create", "--max-life-time-period", "-1"))
        token = re.findall(r"^(\S{22}) +(\S{88}) ", said, re.MULTILINE)[0]
        expire = ("--expire", "--expiry-time-period", "-1", "--hmac", token[1])
        expect(rig.tool("delegation-tokens", login("app", "fresh"), *expire), "OwnerMismatch", fails=True)
        expect(rig.tool("topics", delegation.login_with(token, SCRAM), "--list"))
        expect(rig.delete("team") if deletes else rig.tool("delegation-tokens", ADMIN, *expire))
        expect(rig.tool("topics", delegation.login_with(token, SCRAM), "--list"), "Authentication failed", fails=True)


def check(home: Path) -> None:
    home.mkdir()
    rig = Rig(home)
    expect(rig.storage("format", "--cluster-id", "revocation", password="first"))
    with rig.server.running():
        expect(rig.tool("topics", ADMIN, "--create", "--topic", TOPIC))
        expect(rig.tool("acls", ADMIN, "--add", "--allow-principal", "User:app", "--producer", "--topic", TOPIC))
        an_idle_session_ends_with_its_password(rig, deletes=True)
        an_idle_session_ends_with_its_password(rig, deletes=False)
        a_token_ends_by_a_super_user_or_with_its_owner(rig)
        expect(rig.delete("admin"), "set a new one", fails=True)
        rig.set_password("admin", "lost")
        expect(rig.tool("topics", login("admin", "lost"), "--list"), TOPIC)
        expect(rig.storage("set-scram", password="recovered"), "Stop it first", fails=True)
        rig.server.stop()
        expect(rig.storage("set-scram", password="recovered"))
        rig.server.serve()
        expect(rig.tool("topics", login("admin", "recovered"), "--list"), TOPIC)
        expect(rig.tool("topics", login("admin", "lost"), "--list"), "Authentication failed", fails=True)
    shutil.rmtree(home)
