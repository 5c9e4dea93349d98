"""Starts servers as containers and Kafka's quickstart do: with --from-env, and after kafka-storage.sh format.

    from-env [NAME]      only the checks whose name contains NAME

The examples have fixed ports and paths, so they run in namespaces with their own network and /etc. Only log.dirs is
overridden. Exits with 77 where those cannot be created. Requires openssl and keytool. Environment: THALWEG_SERVER, THALWEG.
"""

import contextlib
import fcntl
import os
import re
import shutil
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from system.from_env.examples import EXAMPLES, PASSWORD, SECRETS, Example, Variables, kafka
from system.harness import wire
from system.harness.broker import ROOT, START_DEADLINE_S, HarnessError, events, program, spawn
from system.harness.expectation import expect

NAMESPACES = ["unshare", "--map-root-user", "--net", "--mount"]
SAMPLE = ROOT / "config/server.properties"
STARTED = r"\[KafkaServer id=\d+\] started"
# What Testcontainers' modules wait for.
AWAITED = (STARTED, "Transitioning from RECOVERY to RUNNING", "Kafka Server started")
KAFKA_4 = {
    "process.roles": "broker,controller", "node.id": "1", "controller.quorum.bootstrap.servers": "localhost:9093",
    "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093", "inter.broker.listener.name": "PLAINTEXT",
    "advertised.listeners": "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093", "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,"
                                      "SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
    "share.coordinator.state.topic.replication.factor": "1", "share.coordinator.state.topic.min.isr": "1",
}
SASL = "SASL_PLAINTEXT://localhost:9092"


def must(*command: object) -> str:
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False)
    expect(done.returncode == 0, f"{command[0]} has failed: {done.stdout}{done.stderr}")
    return done.stdout


def make_secrets(secrets: Path) -> None:
    """The files of Kafka's example. One self-signed certificate serves as the broker's, the client's and the CA."""
    secrets.mkdir(parents=True)
    pem = secrets / "both.pem"
    must("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=localhost",
         "-keyout", pem, "-out", secrets / "ca.pem")
    pem.write_text(pem.read_text() + (secrets / "ca.pem").read_text())
    must("openssl", "pkcs12", "-export", "-in", pem, "-passout", f"pass:{PASSWORD}", "-out", secrets / "kafka01.keystore.jks")
    must("keytool", "-importcert", "-noprompt", "-file", secrets / "ca.pem", "-storetype", "JKS", "-storepass", PASSWORD,
         "-keystore", secrets / "kafka.truststore.jks")
    for name in ("kafka_keystore_creds", "kafka_ssl_key_creds", "kafka_truststore_creds"):
        (secrets / name).write_text(f"{PASSWORD}\n")


def isolate(work: Path) -> None:
    make_secrets(work / SECRETS.lstrip("/"))
    (work / "etc/hosts").write_text("127.0.0.1 localhost broker\n")
    must("mount", "--bind", work / "etc", "/etc")
    with socket.socket() as any_socket:
        set_flags, up = 0x8914, 1
        fcntl.ioctl(any_socket, set_flags, struct.pack("16sH22x", b"lo", up))


def write(path: Path, settings: Variables) -> Path:
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return path


def command(variables: Variables, *arguments: object, start: Path | None = None) -> list[str]:
    """`start` is a script that runs the server."""
    assignments = [f"{name}={value}" for name, value in variables.items()]
    return ["env", "-i", *assignments, *(["bash", str(start)] if start else [program("thalweg-server")]), *map(str, arguments)]


@contextlib.contextmanager
def serving(home: Path, variables: Variables, *arguments: object, start: Path | None = None) -> Iterator[str]:
    """Yields the log as soon as it has the lines that are waited for."""
    log = home / "server.log"
    log.write_text("")
    process = spawn(command(variables, *arguments, "--override", "num.shards=1", start=start), log)
    deadline = time.monotonic() + START_DEADLINE_S
    try:
        while not all(re.search(line, log.read_text()) for line in (AWAITED if "--from-env" in arguments else [STARTED])):
            expect(process.poll() is None and time.monotonic() < deadline, f"it has not started: {log.read_text()}")
            time.sleep(0.005)
        yield log.read_text()
    finally:
        process.kill()
        process.wait()


def round_trip(port: int, tls: bool = False, certificate: bool = True) -> None:
    with wire.Connection(f"127.0.0.1:{port}") as connection:
        if tls:
            context = ssl.create_default_context(cafile=f"{SECRETS}/ca.pem")
            if certificate:
                context.load_cert_chain(f"{SECRETS}/both.pem")
            connection.socket = context.wrap_socket(connection.socket, server_hostname="localhost")
        wire.metadata(connection, ["t"], create=True)
        error, offset = wire.produce(connection, "t", wire.batch([b"through %d" % port]))
        expect(error == 0, f"error {error} at port {port}")
        expect(b"through %d" % port in wire.fetch(connection, "t", offset)[-1], f"the record is not fetched at port {port}")


def serves(example: Example, home: Path) -> None:
    file = write(home / "server.properties", example.file) if example.file else SAMPLE
    with serving(home, example.variables, "--from-env", file, "--override", f"log.dirs={home}/data") as log:
        for port, tls in example.ports.items():
            round_trip(port, tls)
            with contextlib.suppress(ssl.SSLError, wire.Closed):
                if tls:
                    round_trip(port, tls, certificate=False)
                    raise HarnessError(f"port {port} serves a client without a certificate")
    cluster_id = example.variables.get("CLUSTER_ID") or example.variables.get("KAFKA_KRAFT_CLUSTER_ID", "")
    expect(f"started: cluster {cluster_id}" in log and PASSWORD not in log, log)
    unknown = re.findall(r"(\S+): \S+: unknown key", log)
    expect(unknown == [name for name in example.variables if "CONFLUENT" in name], f"unknown: {unknown}")


def refusal(variables: Variables, start: Path | None = None) -> str:
    started = command(variables, start=start) if start else command(variables, "--from-env")
    done = subprocess.run(started, capture_output=True, text=True, timeout=START_DEADLINE_S, check=False)
    expect(done.returncode == 1, f"it ended with code {done.returncode}: {done.stdout}")
    return done.stdout + done.stderr


def mistakes_name_their_variable(home: Path) -> None:
    data = kafka(LOG_DIRS=home / "data", NODE_ID=1)
    with serving(home, data | {"CLUSTER_ID": "first"}, "--from-env"):
        before = (home / "data/meta.properties").read_text()
    expect(events(refusal(data | {"CLUSTER_ID": "second"}), "event=cluster_id_mismatch"), "another cluster id is not refused")
    for name, value in kafka(NODE_ID=2, NUM_PARTITIONS="many", CLIENT_PASSWORDS=PASSWORD, SSL_KEY_CREDENTIALS=PASSWORD).items():
        said = refusal(data | {name: value})
        expect(name in said and PASSWORD not in said, said)
    expect((home / "data/meta.properties").read_text() == before, "meta.properties has changed")


def without_the_flag_there_is_only_a_hint(home: Path) -> None:
    variables = {"CLUSTER_ID": "ignored"} | kafka(NUM_PARTITIONS="many", CLIENT_USERS="a")
    with serving(home, variables, SAMPLE, "--override", f"log.dirs={home}/data") as log:
        round_trip(9092)
    expect(len(events(log, "event=environment_ignored")) == 1 and "cluster ignored" not in log, log)


def logs_in(home: Path, mechanism: str, password: str) -> bool:
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    client = write(home / "client.properties", {
        "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism,
        "sasl.jaas.config": f'org.apache.kafka.common.security.{module} required username="alice" password="{password}";',
    })
    listing = [program("thalweg"), "topics", "--bootstrap-server", "127.0.0.1:9092", "--list", "--command-config", str(client)]
    return subprocess.run(listing, capture_output=True, check=False).returncode == 0


def the_jaas_file_of_kafka_opts_has_the_users(home: Path) -> None:
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    (home / "jaas").write_text(f'KafkaServer {{ {module} required user_alice="right"; }};')
    variables = kafka(LOG_DIRS=home / "data", ADVERTISED_LISTENERS=SASL, SECURITY_INTER_BROKER_PROTOCOL="SASL_PLAINTEXT",
                      SASL_ENABLED_MECHANISMS="PLAIN", SASL_MECHANISM_INTER_BROKER_PROTOCOL="PLAIN",
                      OPTS=f"-Djava.security.auth.login.config={home}/jaas")
    with serving(home, variables, "--from-env"):
        expect(logs_in(home, "PLAIN", "right") and not logs_in(home, "PLAIN", "wrong"), "the password does not decide")


def quickstart(settings: Variables, home: Path) -> None:
    """Without `settings`, on the file that comes with Thalweg."""
    file = write(home / "server.properties", settings | {"log.dirs": f"{home}/data"})
    if not settings:
        file.write_text(f"{SAMPLE.read_text()}\n{file.read_text()}")
    cluster_id = must(program("thalweg"), "storage", "random-uuid").strip()
    must(program("thalweg"), "storage", "format", "--standalone", "-t", cluster_id, "-c", file)
    for _ in range(2):
        with serving(home, {}, file) as log:
            round_trip(9092)
        expect(f"started: cluster {cluster_id}" in log, log)
    expect(cluster_id in must(program("thalweg"), "storage", "info", "-c", file), "info does not show the cluster id")


def format_creates_the_first_scram_user(home: Path) -> None:
    mechanism = "SCRAM-SHA-512"
    file = write(home / "server.properties", {
        "node.id": "1", "log.dirs": f"{home}/data", "listeners": SASL, "inter.broker.listener.name": "SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": mechanism, "sasl.mechanism.inter.broker.protocol": mechanism,
    })
    must(program("thalweg"), "storage", "format", "-t", "mine", "-c", file, "-S", f"{mechanism}=[name=alice,password=right]")
    for _ in range(2):
        with serving(home, {}, file):
            expect(not (home / "data/thalweg.users").exists(), "the file would undo later changes of the user")
            expect(logs_in(home, mechanism, "right") and not logs_in(home, mechanism, "wrong"), "the password does not decide")


def tool(name: str, *arguments: object) -> str:
    return must(program("thalweg"), name, "--bootstrap-server", "127.0.0.1:9092", *arguments)


def a_single_node_follows_kafka_4(home: Path) -> None:
    """The expected values are those of Kafka 4.4.0."""
    file = write(home / "server.properties", KAFKA_4 | {
        "log.dirs": f"{home}/data", "node.id": "1001", "min.insync.replicas": "2", "message.max.bytes": "2000000000"})
    with serving(home, {}, file) as log, wire.Connection("127.0.0.1:9092") as connection:
        expect("message.max.bytes: 2000000000" in log and "unknown key" not in log, log)
        round_trip(9092)
        now_ms, invalid_timestamp = int(time.time() * 1000), 32
        batches = [wire.batch([b"x"], timestamp=now_ms + minutes * 60_000) for minutes in (50, 70)]
        errors = [wire.produce(connection, "t", batch)[0] for batch in batches]
        expect(errors == [0, invalid_timestamp], f"records from the future get {errors}")

        def quorum() -> dict[str, str]:
            return dict(re.findall(r"(\w+): +(.*)", tool("metadata-quorum", "describe", "--status")))
        before = quorum()
        expect((before["LeaderId"], before["CurrentVoters"]) == ("1001", '[{"id": 1001}]'), before)
        tool("topics", "--create", "--topic", "large", "--config", "max.message.bytes=2000000001")
        expect(int(quorum()["HighWatermark"]) > int(before["HighWatermark"]), "the metadata log has not grown")
        tool("configs", "--alter", "--topic", "large", "--add-config", "max.message.bytes=2000000002")
        tool("configs", "--alter", "--broker", "1001", "--add-config", "listener.name.ssl.ssl.key.password=hunter2")
        warnings = "".join(events((home / "server.log").read_text(), "event=config_warning"))
        expect("2000000001" in warnings and "2000000002" in warnings, warnings)

        other_log = b"\x02\x02t\x02" + struct.pack(">i", 0) + b"\0\0\0"
        response = connection.ask(55, 0, other_log, flexible=True)
        found = [response.i8(), response.i16(), response.i32(), response.i32(), response.i16()]
        unknown_topic_or_partition = 3
        expect((found[1], found[4]) == (0, unknown_topic_or_partition), f"the quorum of another log is {found}")


def image(home: Path, *volumes: str) -> Path:
    """The container image's start script, with its files under `home`, and a mount table that has these volumes."""
    scripts = home / "etc/kafka/docker"
    shutil.copytree(ROOT / "packaging/container/etc/kafka/docker", scripts)
    for script in scripts.iterdir():
        text = re.sub(r"([ =<])/(etc|usr/share|mnt|bitnami|opt|var/lib|tmp|proc)\b", rf"\1{home}/\2", script.read_text())
        script.write_text(text.replace("/usr/bin/thalweg-server", program("thalweg-server")))
    for directory in ("etc/thalweg", "usr/share/thalweg", "proc/self"):
        (home / directory).mkdir(parents=True)
    for directory in ("etc/thalweg", "usr/share/thalweg"):
        shutil.copy(SAMPLE, home / directory)
    (home / "proc/self/mountinfo").write_text("".join(f"2 1 0:1 / {home}{volume} rw\n" for volume in volumes))
    return scripts / "run"


def stores_in(home: Path, start: Path, *options: str) -> list[str]:
    """The directories that have data after a start."""
    with serving(home, {}, *options, start=start):
        return sorted(f"/{path.parent.relative_to(home)}" for path in home.rglob("meta.properties"))


def the_image_uses_its_volume_unless_a_mounted_file_names_a_directory(home: Path) -> None:
    cases: list[tuple[str, str, tuple[str, ...], str]] = [
        ("/var/lib/thalweg", "#log.dirs=HOME/named\nlog.dir.failure.timeout.ms=1000\n", (), "/var/lib/thalweg/data"),
        ("/var/lib/kafka/data", "", (), "/var/lib/kafka/data"),
        ("/tmp", "", (), "/var/lib/thalweg/data"),
        ("/var/lib/thalweg", "num.partitions=2\r  log.dirs : HOME/named\r\n", (), "/named"),
        ("/var/lib/thalweg", "log.dir HOME/named\n", (), "/named"),
        ("/var/lib/thalweg", "", ("--override", "log.dir=HOME/named"), "/named")]
    for number, (volume, text, options, expected) in enumerate(cases):
        root = home / str(number)
        start = image(root, volume)
        (root / "etc" / ("thalweg", "kafka/docker")[number % 2] / "server.properties").write_text(text.replace("HOME", str(root)))
        found = stores_in(root, start, *(option.replace("HOME", str(root)) for option in options))
        expect(found == [expected], f"with a volume at {volume}, {text!r} and {options}, the data is in {found}")


def the_image_finds_data_in_the_former_default_directory(home: Path) -> None:
    for number, volume in enumerate(("/tmp/kafka-logs", "/tmp")):
        root = home / str(number)
        start = image(root, volume, "/var/lib/thalweg")
        (root / "etc/thalweg/server.properties").write_text("num.partitions=2\n")
        stores_in(root, start, "--override", f"log.dirs={root}/tmp/kafka-logs")
        expect((found := stores_in(root, start)) == ["/tmp/kafka-logs"], f"with a volume at {volume}, the data is in {found}")
        stores_in(root, start, "--override", f"log.dirs={root}/var/lib/thalweg/data")
        expect("Set KAFKA_LOG_DIRS" in (said := refusal({}, start)), said)


def the_image_keeps_the_broker_id_of_its_volume(home: Path) -> None:
    start = image(home)
    (home / "used").mkdir()
    write(home / "used/meta.properties", {"version": "0", "broker.id": "1001", "cluster.id": "a4Ge7KMDR5CQgJP3Lxs6Rw"})
    zookeeper = kafka(ZOOKEEPER_CONNECT="127.0.0.1:2181", CLUSTER_MODE="standalone")
    fixed = kafka(BROKER_ID_GENERATION_ENABLE="false")
    starts: list[tuple[str, dict[str, str], int]] = [
        ("used", {}, 1001), ("new", {}, 0), ("new", {}, 0), ("new", fixed, 0), ("generated", zookeeper, 1001),
        ("on-etcd", kafka(ETCD_ENDPOINTS="127.0.0.1:2379", CLUSTER_MODE="standalone"), 1001)]
    for directory, more, expected in starts:
        with serving(home, kafka(LOG_DIRS=home / directory) | more, start=start) as log:
            expect(f"[KafkaServer id={expected}] started" in log, log)


def the_image_runs_the_commands_for_id_and_voters(home: Path) -> None:
    start = image(home)
    node = kafka(LOG_DIRS=home / "data", CFG_PROCESS_ROLES="controller,broker", CFG_NODE_ID=1, NODE_ID_COMMAND="echo $((3 + 4))")
    with serving(home, node | kafka(CONTROLLER_QUORUM_VOTERS_COMMAND="echo 7@localhost:9093"), start=start) as log:
        expect("[KafkaServer id=7] started" in log, log)
    for voters, words in (("echo 7@localhost:9093,8@other:9093", "names other nodes"), ("false", "has failed"), (":", "nothing")):
        said = refusal(node | kafka(CONTROLLER_QUORUM_VOTERS_COMMAND=voters), start)
        expect(words in said, said)


CHECKS: dict[str, Callable[[Path], None]] = {
    **{name: partial(serves, example) for name, example in EXAMPLES.items()},
    "quickstart": partial(quickstart, {}),
    "quickstart-with-kafkas-file": partial(quickstart, KAFKA_4),
    **{check.__name__.replace("_", "-"): check for check in (
        mistakes_name_their_variable, without_the_flag_there_is_only_a_hint, the_jaas_file_of_kafka_opts_has_the_users,
        format_creates_the_first_scram_user, a_single_node_follows_kafka_4, the_image_keeps_the_broker_id_of_its_volume,
        the_image_runs_the_commands_for_id_and_voters, the_image_uses_its_volume_unless_a_mounted_file_names_a_directory,
        the_image_finds_data_in_the_former_default_directory)},
}


def run(work: Path, only: str) -> int:
    isolate(work)
    chosen, failed = [name for name in CHECKS if only in name], 0
    for name in chosen:
        (work / name).mkdir()
        try:
            CHECKS[name](work / name)
            print(f"ok   {name}", flush=True)
        except (HarnessError, OSError, wire.Closed, subprocess.TimeoutExpired) as error:
            failed += 1
            print(f"FAIL {name}: {error}", flush=True)
    print(f"{len(chosen) - failed} passed, {failed} failed")
    return 1 if failed or not chosen else 0


def main() -> int:
    if work := os.environ.get("THALWEG_ISOLATED_IN"):
        return run(Path(work), "".join(sys.argv[1:2]))
    if not shutil.which("unshare") or subprocess.run([*NAMESPACES, "true"], check=False).returncode != 0:
        print("skipped from-env: cannot create user, network and mount namespaces")
        return 77
    with tempfile.TemporaryDirectory(prefix="thalweg-from-env.") as work:
        inside = os.environ | {"THALWEG_ISOLATED_IN": work}
        command = [*NAMESPACES, sys.executable, str(ROOT / "tests/run"), "from-env", *sys.argv[1:]]
        return subprocess.run(command, env=inside, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
