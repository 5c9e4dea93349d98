"""Checks the tools for KRaft clusters with real processes.

    kraft-tools [--keep] [PART...]

    page     the commands of "Start three brokers with KRaft" in docs/kraft.md, with other ports and directories
    tools    kafka-features.sh, kafka-metadata-quorum.sh, kafka-cluster.sh and kafka-topics.sh against the tools of Kafka 4.4.0
    doctor   `thalweg doctor --bootstrap-server` against Kafka 4.4.0 with KRaft, and against Kafka 3.2.0 with ZooKeeper

Data and logs are kept after a failure, and with --keep. Requires Kafka 3.2.0 and 4.4.0 from scripts/install-kafka.
Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import argparse
import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, answers, free_port, program
from system.harness.node import Broker, Node, ZooKeeper, format_storage, java, write_properties
from system.harness.shell import DEADLINE_S, documented, eventually, expect, shell, shell_environment

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
CLASSES = {"features": "FeatureCommand", "metadata-quorum": "MetadataQuorumCommand", "cluster": "ClusterTool",
           "topics": "TopicCommand"}
# Offsets and times move on between two runs.
MOVING = re.compile(r"(?<=Epoch: )\d+$|(?<=HighWatermark: {10})\d+|(?<=\t)\d+( ms ago)? *(?=\t)|(?<=Timestamp) +|(?<=Lag) +",
                    re.MULTILINE)
# None of these changes the cluster.
COMPARED = """
    features version-mapping
    features version-mapping --release-version 4.0.1
    features version-mapping --release-version 2.8
    features feature-dependencies --feature metadata.version=21 --feature eligible.leader.replicas.version=1
    features feature-dependencies --feature share.version=2 --feature share.version=3
    features {B} describe
    features {C} describe --node-id 1000
    features {B} downgrade --release-version 4.1 --dry-run
    features {C} disable --feature streams.version --feature group.version --dry-run
    features {B} upgrade --feature future.version=1
    features {B} upgrade --metadata 4.4 --feature group.version=1
    metadata-quorum {B} describe --status
    metadata-quorum {C} describe --replication
    metadata-quorum {B} describe --replication --human-readable
    metadata-quorum {C} describe --status --human-readable
    metadata-quorum {C} --command-config second.properties add-controller --dry-run
    metadata-quorum {B} remove-controller -i 7 -d {ID} --dry-run --unregister
    metadata-quorum {B} remove-controller -i 7 -d {ID} --unregister
    cluster list-endpoints {B} --include-fenced-brokers
    cluster list-endpoints {C}
    cluster unregister {B} --id 7
    cluster unregister-controller {C} --id 7
    topics {B} --describe --topic events
"""


def run(home: Path, commands: str, code: int = 0) -> str:
    return shell(commands, home, shell_environment() | {"CLUSTER_ID": CLUSTER_ID}, code)


def controller(home: Path, name: str, node_id: int, quorum: str | None = None, options: str = "") -> Node:
    port = free_port()
    config = write_properties(home / f"{name}.properties", {
        "process.roles": "controller", "node.id": node_id, "listeners": f"CONTROLLER://127.0.0.1:{port}", "log.dirs": home / name,
        "controller.listener.names": "CONTROLLER", "controller.quorum.bootstrap.servers": quorum or f"127.0.0.1:{port}",
        "remote.log.storage.system.enable": "true"})
    if quorum:
        expect("a second quorum is not founded",
               "--no-initial-controllers" in (said := run(home, f"kafka-controller-start.sh {config}", 1)), said)
    run(home, f"kafka-controller-start.sh -format {config} {options}")
    command = ["env", "KAFKA_JVM_PERFORMANCE_OPTS=-XX:+UseSerialGC -XX:TieredStopAtLevel=1",
               str(ROOT / "scripts/kafka-controller-start.sh"), str(config)]
    return Node(name, port, command, home / f"{name}.log")


def kafka(home: Path, number: int, port: int, settings: dict[str, object], *format_options: str) -> Broker:
    jvm = java("256m", version="4.4.0")
    broker = Broker(home, number, "kafka", port,
                    {"process.roles": "broker", "controller.listener.names": "CONTROLLER"} | settings, jvm)
    format_storage(jvm, broker.command[-1], CLUSTER_ID, *format_options)
    return broker


def outcome(home: Path, command: list[str]) -> tuple[int, str, str]:
    done = subprocess.run(command, cwd=home, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    errors = [line for line in done.stderr.splitlines() if "JAVA_TOOL_OPTIONS" not in line]
    # Kafka's tools put the exception's class before some messages.
    error = re.sub(r"^(org\.apache\S+: )+", "", errors[0]) if errors and done.returncode else ""
    return done.returncode, MOVING.sub("N", done.stdout), error


def tools(home: Path) -> None:
    (home / "quiet.properties").write_text("log4j.rootLogger=OFF\n", encoding="utf-8")
    jvm = [*java("128m", version="4.4.0"), "-Dlog4j.configuration=file:quiet.properties"]
    with controller(home, "first", 1000).running() as first:
        second = controller(home, "second", 1001, first.address, "--no-initial-controllers")
        with kafka(home, 1, free_port(), {"controller.quorum.bootstrap.servers": first.address}).running() as broker:
            names = {"B": f"--bootstrap-server {broker.address}", "C": f"--bootstrap-controller {first.address}",
                     "ID": CLUSTER_ID}
            run(home, f"kafka-topics.sh {names['B']} --create --topic events --partitions 2")
            lines = COMPARED.format(**names).strip().splitlines()
            for tool, *words in map(str.split, lines):
                theirs = outcome(home, [*jvm, f"org.apache.kafka.tools.{CLASSES[tool]}", *words])
                ours = outcome(home, [program("thalweg"), tool, *words])
                # A topic's settings are listed as by Kafka 3.2.0.
                theirs, ours = ((code, re.sub(r"Configs: .*", "", text), error) for code, text, error in (theirs, ours))
                expect(f"`{tool} {' '.join(words)}` gives\n{theirs}\n", ours == theirs, f"\n{ours}")
            print(f"ok  {len(lines)} command lines give the output and the exit code of Kafka 4.4.0's tools")
            changes(home, second, **names)


def changes(home: Path, second: Node, **names: str) -> None:
    for change, level in (("disable --feature streams.version", 0), ("upgrade --release-version 4.4", 1)):
        run(home, f"kafka-features.sh {names['B']} {change}")
        described = run(home, f"kafka-features.sh {names['C']} describe")
        expect(f"{change} takes effect", bool(re.search(rf"streams.version.*FinalizedVersionLevel: {level}", described)),
               described)
    quorum = f"kafka-metadata-quorum.sh {names['B']}"

    def voters() -> list[str]:
        return re.findall(r'"id": (\d+)', run(home, f"{quorum} describe --status | grep CurrentVoters"))

    with second.running():
        eventually("the new controller observes", lambda: "1001" in run(home, f"{quorum} describe --status"))
        added = run(home, f"{quorum} --command-config second.properties add-controller")
        expect("it is a voter", sorted(voters()) == ["1000", "1001"], added)
        removed = run(home, f"{quorum} remove-controller -i 1001 --controller-directory-id={added.split()[6]} --unregister")
        expect("it is a voter no longer", voters() == ["1000"], removed)
    run(home, f"kafka-cluster.sh unregister {names['C']} --id 1")
    print("ok  features change, a controller joins and leaves the quorum, and a broker is unregistered")


def diagnose(home: Path, address: str, code: int, *expected: str, options: str = "") -> None:
    said = run(home, f"thalweg doctor --bootstrap-server {address} {options}", code)
    for pattern in expected:
        expect(f"doctor prints {pattern}", bool(re.search(f"^{pattern}", said, re.MULTILINE)), said)


def doctor(home: Path) -> None:
    with controller(home, "only", 1000).running() as only, \
            kafka(home, 2, free_port(), {"controller.quorum.bootstrap.servers": only.address}).running() as broker:
        topics = f"kafka-topics.sh --bootstrap-server {broker.address}"
        run(home, f"{topics} --create --topic single")
        eventually("the broker knows the topic", lambda: "single" in run(home, f"{topics} --list"))
        diagnose(home, broker.address, 0, "ok .*metadata.version=4.4-IV2", "ok +broker 2: .*accepts",
                 "advice .*one replica.*single")
        run(home, f"{topics} --create --topic cold --config remote.storage.enable=true")
        eventually("the broker knows the topic", lambda: "cold" in run(home, f"{topics} --list"))
        diagnose(home, broker.address, 2, "unknown .*tiered storage: cold")
    doctor_of_combined_node(home)
    zookeeper = ZooKeeper(home, free_port())
    try:
        zookeeper.start()
        with Broker(home, 4, "kafka", free_port(), {"zookeeper.connect": zookeeper.address}).running() as broker:
            diagnose(home, broker.address, 0, "ok +broker 4: .*ZooKeeper", "ok +broker 4: .*accepts")
    finally:
        zookeeper.discard()
    print("ok  doctor accepts Kafka 4.4.0 and 3.2.0, and names a combined node, a plug-in, tiering and missing permissions")


def doctor_of_combined_node(home: Path) -> None:
    port, secured, quorum = free_port(), free_port(), f"127.0.0.1:{free_port()}"
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    write_properties(home / "user.properties", {
        "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": f'{module} username="u" password="p";'})
    settings: dict[str, object] = {
        "process.roles": "broker,controller", "controller.quorum.bootstrap.servers": quorum,
        "listeners": f"PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://127.0.0.1:{secured},CONTROLLER://{quorum}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN", "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{module} user_u="p";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
        "ssl.engine.factory.class": "java.lang.Object"}
    with kafka(home, 3, port, settings, "--standalone").running() as node:
        diagnose(home, node.address, 1, "FAULT +broker 3: .*also a controller", "FAULT +broker 3: .*ssl.engine.factory",
                 "advice .*super.users")
        diagnose(home, f"127.0.0.1:{secured}", 2, "unknown broker 3: .*DescribeConfigs", "unknown .*Describe on the cluster",
                 options="--command-config user.properties")


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


def page(home: Path) -> None:
    """The scripts are copies, so that the stop script finds only this controller."""
    first = next(port for port in iter(free_port, None) if all(map(is_free, range(port, port + 5))))

    def localized(text: str) -> str:
        return re.sub(r"\b909(\d)\b", lambda port: str(first + int(port[1])), text).replace("/tmp/", f"{home}/")

    shutil.copytree(ROOT / "scripts", home / "scripts", symlinks=True)
    (home / "config").mkdir()
    for file in (home / "scripts/lib/java-server.sh", home / "scripts/kafka-server-start.sh"):
        file.write_text(localized(file.read_text(encoding="utf-8")), encoding="utf-8")
    for file in (ROOT / "config").glob("*.properties"):
        (home / "config" / file.name).write_text(localized(file.read_text(encoding="utf-8")), encoding="utf-8")
    start, use = map(localized, documented(ROOT / "docs/kraft.md", "## Start three brokers with KRaft"))
    try:
        run(home, start)
        eventually("the brokers start",
                   lambda: all("started" in (home / f"logs/{n}/kafkaServer.out").read_text(encoding="utf-8") for n in (1, 2, 3)))
        said = run(home, use)
        expect("three replicas are in sync", len(re.findall(r"Isr: \d,\d,\d\tElr: ", said)) == 3 and '"id": 1000' in said, said)
        expect("acks=all needs two replicas", "min.insync.replicas=2" in said, said)
        stored = sorted(path.parent.name for path in home.glob("data/*/meta.properties"))
        expect("all data is in data/", stored == [*(f"kraft-broker-{n}" for n in (1, 2, 3)), "kraft-controller-logs"], stored)
        diagnose(home, f"localhost:{first + 2}", 0, "ok +brokers 1, 2, 3: Thalweg")
        run(home, "scripts/kafka-controller-stop.sh")
        eventually("the controller stops", lambda: not answers(first))
    finally:
        # kafka-server-stop.sh would stop every broker on this machine.
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                is_server = (process / "comm").read_text().strip() in ("java", "thalweg-server")
                if is_server and (process / "cwd").resolve() == home.resolve():
                    os.kill(int(process.name), signal.SIGKILL)
    print("ok  the commands of docs/kraft.md start a controller and three brokers")


PARTS = {"page": page, "tools": tools, "doctor": doctor}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART")
    parser.add_argument("--keep", action="store_true", help="keep files and logs")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(unknown)}")
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    home = Path(tempfile.mkdtemp(prefix="thalweg-kraft-tools."))
    try:
        for name in options.parts or PARTS:
            (home / name).mkdir()
            PARTS[name](home / name)
    except HarnessError as error:
        print(f"kraft-tools: {error}\nfiles and logs are in {home}", file=sys.stderr)
        return 1
    if options.keep:
        print(f"files and logs are in {home}")
    else:
        shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
