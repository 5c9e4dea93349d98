"""Gives valid and invalid configurations to `thalweg doctor` and then to a broker, and compares their verdicts.

    doctor [NAME]

Runs the cases whose name contains NAME. The doctor must name the cause that the broker names, and change no file.
Requires openssl. Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from system.harness.broker import HarnessError, free_port, program
from system.harness.keys import Keys
from system.harness.node import Node
from system.harness.shell import eventually, expect

PLAIN = "listeners=PLAINTEXT://127.0.0.1:{port}"
TLS = PLAIN + ",SSL://127.0.0.1:{other} ssl.keystore.type=PEM ssl.keystore.location={keys}/"
SASL = PLAIN + ",SASL_PLAINTEXT://127.0.0.1:{other} sasl.enabled.mechanisms="
BEARER = ("OAUTHBEARER listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class="
          "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler "
          r"listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer."
          r"OAuthBearerLoginModule\u0020required; sasl.oauthbearer.expected.audience=a sasl.oauthbearer.expected.issuer=b "
          "sasl.oauthbearer.jwks.endpoint.url=")
KRAFT = "process.roles=broker node.id=0 controller.listener.names=C controller.quorum.voters=9@127.0.0.1:{other} "
TIERED = "remote.log.storage.system.enable=true rsm.config.storage.root="
ABSENT_ZOOKEEPER = "zookeeper.connect=127.0.0.1:{other} zookeeper.connection.timeout.ms=200 "


@dataclass
class Case:
    """`cause` is in the messages of a refusal, and None for a valid start. A broker with `earlier` has run on the directories."""

    settings: str
    cause: str | None = None
    earlier: str | None = None
    # Shell commands that run while the earlier broker does, and after it.
    during: str = ""
    after: str = ""
    keeps_running: bool = False
    # The earlier broker starts twice. Until a first checkpoint, the doctor sees no dynamic settings.
    has_checkpoint: bool = False
    # A fault that the doctor reports although the broker starts.
    fault: str | None = None
    advice: str = ""
    options: tuple[str, ...] = ()
    variables: dict[str, str] = field(default_factory=dict)


STORE_KEYS = ("thalweg configs --bootstrap-server 127.0.0.1:{port} --alter --broker 0 --add-config "
              "listener.name.ssl.ssl.keystore.location={keys}/server-both.pem")
CASES = {
    "plain": Case(""),
    "unknown key": Case("no.such.key=1"),
    "unit": Case("log.retention.hours=7d", "log.retention.hours"),
    "range": Case("log.segment.bytes=13", "log.segment.bytes"),
    "choice": Case("durability=sometimes", "durability"),
    "escape": Case(r"broker.rack=\u12", "server.properties"),
    "mode": Case("cluster.mode=raft", "cluster.mode"),
    "provider": Case("config.providers=f config.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider "
                     "broker.rack=${{f:none:rack}}", "none"),
    "plug-in": Case("authorizer.class.name=com.example.Authorizer", "com.example.Authorizer"),
    "port": Case("listeners=PLAINTEXT://127.0.0.1:x", "listeners"),
    "unmapped listener": Case("listeners=A://127.0.0.1:{port}", "listener.security.protocol.map"),
    "key store": Case(TLS + "server-both.pem"),
    "expired certificate": Case(
        TLS.replace("{keys}/", "expired.pem"), fault="of listener SSL expired on",
        after="(cat {keys}/server.key; openssl x509 -req -days 0 -in {keys}/server.csr -signkey {keys}/server.key) >expired.pem; "
              "sleep 2"),
    "missing key store": Case(TLS + "none.pem", "none.pem"),
    "key store without key": Case(TLS + "server.pem", "server.pem"),
    "missing trust store": Case(TLS + "server-both.pem ssl.client.auth=required ssl.truststore.location=none.jks", "none.jks"),
    "missing key store, used directory": Case(TLS + "none.pem", "none.pem", earlier=""),
    "missing key store, running broker": Case(TLS + "none.pem", "none.pem", earlier="", keeps_running=True),
    "stored key store": Case(TLS + "none.pem", earlier=TLS + "server-both.pem", during=STORE_KEYS),
    "stored key store, running broker": Case(TLS + "none.pem", earlier=TLS + "server-both.pem", during=STORE_KEYS,
                                             keeps_running=True, has_checkpoint=True),
    "stored key store, restored without it": Case(
        TLS + "server-both.pem", "renewed.pem", earlier=TLS + "server-both.pem",
        during="cp {keys}/server-both.pem renewed.pem; " + STORE_KEYS.replace("{keys}/server-both.pem", "$PWD/renewed.pem"),
        after="thalweg backup --log-dirs data --to copy; rm -r data renewed.pem; thalweg restore --from copy --log-dirs data"),
    "certificate of another host": Case(
        TLS + "server-both.pem advertised.listeners=PLAINTEXT://127.0.0.1:{port},SSL://other.test:1",
        advice="not for other.test"),
    "ACLs without their authorizer": Case(
        "", "authorizer.class.name",
        earlier="authorizer.class.name=kafka.security.authorizer.AclAuthorizer super.users=User:ANONYMOUS",
        during="thalweg acls --bootstrap-server 127.0.0.1:{port} --add --allow-principal User:a --operation Read --topic t"),
    "Kerberos": Case(SASL + "GSSAPI", "GSSAPI"),
    "login module": Case(SASL + "PLAIN listener.name.sasl_plaintext.plain.sasl.jaas.config=broken", "sasl.jaas.config"),
    "missing key set": Case(SASL + BEARER + "file://{keys}/none.json", "none.json"),
    "controller": Case("process.roles=controller node.id=0", "process.roles"),
    "unformatted KRaft broker": Case(KRAFT + "listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT", "format"),
    "ZooKeeper without address": Case("cluster.mode=zookeeper", "zookeeper.connect"),
    "fallback": Case(ABSENT_ZOOKEEPER),
    "fallback with ACLs": Case(ABSENT_ZOOKEEPER + "authorizer.class.name=kafka.security.authorizer.AclAuthorizer", "ACLs"),
    "absent ZooKeeper": Case(ABSENT_ZOOKEEPER + "cluster.mode=zookeeper", "ZooKeeper"),
    "standalone joins": Case(ABSENT_ZOOKEEPER + "cluster.mode=zookeeper", "standalone broker", earlier=""),
    "store": Case(TIERED + "{keys}"),
    "encryption key": Case(TIERED + "{keys} rsm.config.encryption.enabled=true rsm.config.encryption.key.pair.id=a "
                           "rsm.config.encryption.key.pairs=a rsm.config.encryption.key.pairs.a.public.key.file=none.pub "
                           "rsm.config.encryption.key.pairs.a.private.key.file=none.key", "none."),
    "used directory": Case("", earlier=""),
    "running broker": Case("", earlier="", keeps_running=True),
    "new directory": Case("log.dirs=data,new", earlier=""),
    "other broker id": Case("broker.id=4", "broker.id=4", earlier=""),
    "other broker id, running broker": Case("broker.id=4", "broker.id=4", earlier="", keeps_running=True),
    "same directory twice": Case("log.dirs=data,link", "Duplicate", after="mkdir data; ln -s data link"),
    "directory below a file": Case("log.dirs=server.properties/data", "server.properties/data"),
    "unlisted directory": Case("log.dirs=two", "log.dirs lists fewer", earlier="log.dirs=data,two"),
    "unmounted disk": Case("log.dirs=data,two", "meta.properties", earlier="log.dirs=data,two", after="rm -r data; mkdir data"),
    "damaged identity": Case("", "meta.properties", earlier="", after="echo version=9 >data/meta.properties"),
    "damaged metadata": Case("", "00000.log", earlier="", after="truncate -s -1 data/__cluster_metadata-0/*0.log",
                             during="thalweg topics --bootstrap-server 127.0.0.1:{port} --create --topic t"),
    "interrupted restore": Case("", "incomplete", earlier="", after="mkdir data/thalweg.incomplete"),
    "override": Case("", "num.partitions", options=("--override", "num.partitions=0")),
    "correcting override": Case("num.partitions=0", options=("--override", "num.partitions=1")),
    "ignored variable": Case("", variables={"KAFKA_NUM_PARTITIONS": "x"}),
    "variable": Case("", "KAFKA_NUM_PARTITIONS", options=("--from-env",), variables={"KAFKA_NUM_PARTITIONS": "x"}),
    "correcting variable": Case("num.partitions=x", options=("--from-env",), variables={"KAFKA_NUM_PARTITIONS": "1"}),
    "cluster id": Case("", "CLUSTER_ID", earlier="", options=("--from-env",), variables={"CLUSTER_ID": "another"}),
}


def files(home: Path) -> dict[Path, object]:
    return {path: path.is_file() and path.stat().st_mtime_ns for path in home.rglob("*")}


@contextmanager
def broker(home: Path, command: list[str]) -> Iterator[Node]:
    """A broker that has either started or exited."""
    node = Node("the broker", 0, command, home.with_suffix(".log"))
    node.start()
    try:
        eventually("the broker starts or exits", lambda: not node.runs or "started: cluster" in node.logged())
        yield node
        if node.runs:
            node.stop()
    finally:
        node.discard()


def compare(case: Case, home: Path, fill: Callable[[str], str]) -> None:
    def configure(settings: str) -> None:
        lines = fill(f"broker.id=0 log.dirs=data num.shards=1 metrics.listener= {PLAIN} {settings}").split()
        (home / "server.properties").write_text("\n".join(lines), encoding="utf-8")

    def run(commands: str) -> None:
        path = f"{Path(program('thalweg')).resolve().parent}:{os.environ['PATH']}"
        done = subprocess.run(["bash", "-ec", fill(commands)], cwd=home, env=os.environ | {"PATH": path}, capture_output=True,
                              text=True, check=False)
        expect(f"`{commands}` succeeds", done.returncode == 0, done.stdout + done.stderr)

    def diagnose() -> subprocess.CompletedProcess[str]:
        configure(case.settings)
        before = files(home)
        command = [*inside, *variables, thalweg, "doctor", "--config", "server.properties", *case.options]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        expect("the doctor changes no file", case.keeps_running or files(home) == before, set(files(home)) ^ set(before))
        return done

    server, thalweg = (str(Path(program(name)).resolve()) for name in ("thalweg-server", "thalweg"))
    inside, variables = ["env", "-C", str(home)], [f"{name}={value}" for name, value in case.variables.items()]
    doctor = None
    if case.earlier is not None:
        configure(case.earlier)
        if case.has_checkpoint:
            with broker(home, [*inside, server, "server.properties"]) as first:
                expect("the first broker starts", first.runs, first.logged())
        with broker(home, [*inside, server, "server.properties"]) as earlier:
            expect("the earlier broker starts", earlier.runs, earlier.logged())
            run(case.during)
            doctor = diagnose() if case.keeps_running else None
    run(case.after)
    doctor = doctor or diagnose()
    with broker(home, [*inside, *variables, server, "server.properties", *case.options]) as node:
        said = node.logged()
        expect("the broker has the case's verdict", node.runs == (case.cause is None), said)
    has_fault = case.cause is not None or case.fault is not None
    expect("the doctor has the broker's verdict", doctor.returncode == int(has_fault), doctor.stdout + doctor.stderr)
    expect("the doctor names the fault", case.fault is None or case.fault in doctor.stdout, doctor.stdout)
    expect("the doctor gives the advice", case.advice in doctor.stdout, doctor.stdout)
    if case.cause is not None:
        faults = [line for line in doctor.stdout.splitlines() if line.startswith("FAULT") and "would not start" in line]
        expect(f"both name {case.cause}", case.cause in said and case.cause in "".join(faults), said + doctor.stdout)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("name", nargs="?", default="", metavar="NAME")
    part = parser.parse_args().name
    chosen = {name: case for name, case in CASES.items() if part in name}
    if not chosen:
        parser.error(f"no case is called {part}")
    work = Path(tempfile.mkdtemp(prefix="thalweg-doctor."))
    values = {"keys": Keys(work / "keys", stores=False).home, "port": free_port(), "other": free_port()}
    failed = 0
    for number, (name, case) in enumerate(chosen.items()):
        home = work / f"case-{number}"
        home.mkdir()
        try:
            compare(case, home, lambda text: text.format(**values))
        except HarnessError as error:
            failed += 1
            print(f"FAIL {name}: {error}\nits files are in {home}", flush=True)
    print(f"{len(chosen) - failed} passed, {failed} failed")
    if not failed:
        shutil.rmtree(work)
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
