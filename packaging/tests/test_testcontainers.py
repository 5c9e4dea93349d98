"""The start sequences of Testcontainers' Kafka modules: Java 2.0, Go 0.40, Python 4.15 and Node 12.2.

Each module starts a shell that waits for a script, learns the published port, copies the script in, and waits for a log line.
"""

import signal

import certificate
from case import ImageCase
from container import Options

PORT = 32768
CLUSTER_ID = "q1Sh-9_ISia_zwGINzRvyQ"
RUNNING = "Transitioning from RECOVERY to RUNNING"
STARTED = r"\[KafkaServer id=\d+\] started"
CONFLUENT = "/etc/confluent/docker"

ZOOKEEPER = {
    "KAFKA_BROKER_ID": "1",
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
}
KRAFT = ZOOKEEPER | {
    "CLUSTER_ID": CLUSTER_ID,
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENERS": f"{ZOOKEEPER['KAFKA_LISTENERS']},CONTROLLER://0.0.0.0:9094",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": f"{ZOOKEEPER['KAFKA_LISTENER_SECURITY_PROTOCOL_MAP']},CONTROLLER:PLAINTEXT",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
}
EMBEDDED = ZOOKEEPER | {"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}
ADVERTISE = f"export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{PORT},BROKER://broker:9092"
SKIP_CHECKS = f"echo '' > {CONFLUENT}/ensure"
STEPS = [f"{CONFLUENT}/configure", f"{CONFLUENT}/launch"]


def append_format(cluster_id=CLUSTER_ID, options=""):
    command = f'kafka-storage format --ignore-formatted -t "{cluster_id}" -c /etc/kafka/kafka.properties {options}'
    return [f"sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' {CONFLUENT}/configure", f"echo '{command}' >> {CONFLUENT}/configure"]


def start_zookeeper(file="zookeeper.properties"):
    settings = [f"echo clientPort=2181 > {file}", f"echo dataDir=/var/lib/zookeeper/data >> {file}"]
    return [*settings, f"zookeeper-server-start {file} &"]


def without(environment, name):
    return {key: value for key, value in environment.items() if key != name}


class Module(ImageCase):
    script = "/tmp/testcontainers_start.sh"
    mode = 0o777
    interpreter = ""
    replaces_entrypoint = True

    def launch(self, environment, lines, ports=None, files=None):
        command = ["sh", "-c", f"while [ ! -f {self.script} ]; do sleep 0.1; done; {self.interpreter} {self.script}"]
        entrypoint, command = (["sh"], command[1:]) if self.replaces_entrypoint else (None, command)
        broker = self.start(Options(environment=environment, entrypoint=entrypoint, command=command, ports=ports or {PORT: 9093}))
        for path, content in (files or {}).items():
            broker.copy_in(path, content, 0o644)
        broker.copy_in(self.script, "\n".join(["#!/bin/bash", *lines]).encode(), self.mode)
        return broker

    def check(self, environment, lines, awaited):
        broker = self.launch(environment, lines)
        broker.wait_for_log(awaited)
        self.assert_round_trip(PORT)
        self.assertNotRegex(broker.log(), "ERROR|command not found|Permission denied|No such file")
        if "CLUSTER_ID" in environment:
            self.assertIn(CLUSTER_ID, broker.output("cat", "/var/lib/thalweg/data/meta.properties"))
        return broker


class Java(Module):
    replaces_entrypoint = False

    def test_kafka_container(self):
        self.check(without(KRAFT, "KAFKA_BROKER_ID"), [ADVERTISE, "/etc/kafka/docker/run "], RUNNING)

    def test_confluent_kafka_container(self):
        self.check(without(KRAFT, "KAFKA_BROKER_ID"), [ADVERTISE, f"{CONFLUENT}/run "], RUNNING)


class DeprecatedJava(Module):
    def test_embedded_zookeeper(self):
        self.check(EMBEDDED, [ADVERTISE, SKIP_CHECKS, *start_zookeeper("/tmp/zookeeper.properties"), f"{CONFLUENT}/run"], STARTED)

    def test_kraft(self):
        self.check(KRAFT, [ADVERTISE, SKIP_CHECKS, *append_format(), f"{CONFLUENT}/run"], RUNNING)


class Go(Module):
    script = "/usr/sbin/testcontainers_start.sh"
    mode = 0o755
    interpreter = "bash"
    environment = KRAFT | {"KAFKA_REST_BOOTSTRAP_SERVERS": KRAFT["KAFKA_LISTENERS"]}
    lines = [f"source {CONFLUENT}/bash-config", ADVERTISE, *append_format("$(kafka-storage random-uuid)"), SKIP_CHECKS, *STEPS]

    def test_with_a_cluster_id(self):
        self.check(self.environment, self.lines, RUNNING)

    def test_without_a_cluster_id_and_restarted(self):
        broker = self.check(without(self.environment, "CLUSTER_ID"), self.lines, RUNNING)
        broker.stop(signal.SIGKILL)
        broker.start()
        broker.wait_for_log(RUNNING)
        self.assert_stored(PORT)


class Python(Module):
    script = "/tc-start.sh"
    mode = 0o644
    interpreter = "sh"
    replaces_entrypoint = False
    lines = [ADVERTISE.replace("broker:", "$(hostname -i):"), f". {CONFLUENT}/bash-config", *STEPS]

    def test_embedded_zookeeper(self):
        lines = [*start_zookeeper(), "export KAFKA_ZOOKEEPER_CONNECT=localhost:2181", *self.lines]
        # The module gives up after 30 s, so the broker must not wait for the ZooKeeper.
        self.check(ZOOKEEPER | {"KAFKA_ZOOKEEPER_CONNECTION_TIMEOUT_MS": "600000"}, lines, STARTED)

    def test_kraft(self):
        self.check(KRAFT, [*append_format(), *self.lines], "Kafka Server started")


class Node(Module):
    """This module waits until every exposed port listens, instead of for a log line."""

    extra = {"KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE": "false", "KAFKA_ADVERTISED_LISTENERS": "BROKER://localhost:9092"}

    def wait_for_ports(self, broker, *ports):
        for port in ports:
            probe = ["/bin/sh", "-c", f"cat /proc/net/tcp* | awk '$4 == \"0A\" {{print $2}}' | grep -i :0*{port:x}"]
            broker.wait_until(f"port {port} listens", lambda probe=probe: broker.run(*probe).returncode == 0)

    def test_embedded_zookeeper(self):
        broker = self.launch(EMBEDDED | self.extra, [ADVERTISE, SKIP_CHECKS, *start_zookeeper(), f"{CONFLUENT}/run"])
        self.wait_for_ports(broker, 9093, 2181)
        self.assert_round_trip(PORT)

    def test_kraft(self):
        self.wait_for_ports(self.launch(KRAFT | self.extra, [ADVERTISE, f"{CONFLUENT}/run"]), 9093)
        self.assert_round_trip(PORT)

    def test_kraft_with_scram(self):
        environment = KRAFT | self.extra | {
            "KAFKA_LISTENERS": f"SECURE://0.0.0.0:9096,{KRAFT['KAFKA_LISTENERS']}",
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": f"SECURE:SASL_SSL,{KRAFT['KAFKA_LISTENER_SECURITY_PROTOCOL_MAP']}",
            "KAFKA_SSL_PROTOCOL": "TLSv1.2",
            "KAFKA_SSL_KEYSTORE_LOCATION": "/etc/kafka/secrets/server.keystore.pfx",
            "KAFKA_SSL_KEYSTORE_PASSWORD": certificate.PASSWORD,
            "KAFKA_SSL_KEYSTORE_TYPE": "PKCS12",
            "KAFKA_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
            "KAFKA_LISTENER_NAME_SECURE_SCRAM-SHA-512_SASL_JAAS_CONFIG":
                "org.apache.kafka.common.security.scram.ScramLoginModule required;",
        }
        user = '--add-scram "SCRAM-SHA-512=[name=alice,password=secret]"'
        lines = [f"{ADVERTISE},SECURE://localhost:9096", append_format(options=user)[1], f"{CONFLUENT}/run"]
        keystore = {environment["KAFKA_SSL_KEYSTORE_LOCATION"]: (certificate.secrets() / "keystore.p12").read_bytes()}
        self.wait_for_ports(self.launch(environment, lines, {9096: 9096}, keystore), 9093, 9096)
        login = ["-Xsasl.mechanism=SCRAM-SHA-512", "-Xsasl.username=alice", "-Xsasl.password=secret"]
        self.assert_round_trip(9096, *certificate.client_options("SASL_SSL"), *login)
