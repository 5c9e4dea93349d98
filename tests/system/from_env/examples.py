"""The environment variables of Apache Kafka's single-node examples and of Testcontainers' Kafka modules, with their values."""

from dataclasses import dataclass, field

CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"
LONG_MAX = str(2**63 - 1)
SECRETS = "/etc/kafka/secrets"
PASSWORD = "store-secret"
Variables = dict[str, str]


@dataclass
class Example:
    variables: Variables
    # The port of each listener that is tried, and whether it has TLS with client certificates.
    ports: dict[int, bool]
    # A mounted server.properties, in place of the one that comes with Thalweg.
    file: Variables = field(default_factory=dict)


def kafka(**values: object) -> Variables:
    return {f"KAFKA_{name}": str(value) for name, value in values.items()}


COMBINED = kafka(NODE_ID=1, PROCESS_ROLES="broker,controller", CONTROLLER_LISTENER_NAMES="CONTROLLER")
ONE_REPLICA = kafka(OFFSETS_TOPIC_REPLICATION_FACTOR=1, TRANSACTION_STATE_LOG_REPLICATION_FACTOR=1,
                    TRANSACTION_STATE_LOG_MIN_ISR=1, GROUP_INITIAL_REBALANCE_DELAY_MS=0)
COMPOSE = COMBINED | ONE_REPLICA | {"CLUSTER_ID": CLUSTER_ID} | kafka(
    CONTROLLER_QUORUM_VOTERS="1@broker:29093", LOG_DIRS="/tmp/kraft-combined-logs")
TESTCONTAINERS = COMBINED | ONE_REPLICA | kafka(
    LISTENERS="PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094",
    ADVERTISED_LISTENERS="PLAINTEXT://localhost:32768,BROKER://broker:9092",
    LISTENER_SECURITY_PROTOCOL_MAP="BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    INTER_BROKER_LISTENER_NAME="BROKER", CONTROLLER_QUORUM_VOTERS="1@localhost:9094",
    OFFSETS_TOPIC_NUM_PARTITIONS=1, LOG_FLUSH_INTERVAL_MESSAGES=LONG_MAX)

EXAMPLES = {
    "no-variables": Example({}, {9092: False}),
    "compose-plaintext": Example(COMPOSE | kafka(
        LISTENER_SECURITY_PROTOCOL_MAP="CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
        ADVERTISED_LISTENERS="PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092",
        LISTENERS="CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092", INTER_BROKER_LISTENER_NAME="PLAINTEXT",
    ), {9092: False, 19092: False}),
    "compose-ssl": Example(COMPOSE | kafka(
        LISTENER_SECURITY_PROTOCOL_MAP="SSL:SSL,CONTROLLER:PLAINTEXT,SSL-INTERNAL:SSL",
        ADVERTISED_LISTENERS="SSL://localhost:9093,SSL-INTERNAL://broker:19093",
        LISTENERS="SSL://:9093,CONTROLLER://:29093,SSL-INTERNAL://:19093", INTER_BROKER_LISTENER_NAME="SSL-INTERNAL",
        SSL_KEYSTORE_FILENAME="kafka01.keystore.jks", SSL_KEYSTORE_CREDENTIALS="kafka_keystore_creds",
        SSL_KEY_CREDENTIALS="kafka_ssl_key_creds", SSL_TRUSTSTORE_FILENAME="kafka.truststore.jks",
        SSL_TRUSTSTORE_CREDENTIALS="kafka_truststore_creds", SSL_CLIENT_AUTH="required", SSL_ENDPOINT_IDENTIFICATION_ALGORITHM="",
    ), {9093: True, 19093: True}),
    "compose-file-input": Example({"CLUSTER_ID": CLUSTER_ID} | kafka(
        NODE_ID=1, CONTROLLER_QUORUM_VOTERS="1@broker:29093", PROCESS_ROLES="broker,controller",
        LISTENERS="PLAINTEXT_HOST://:9092,SSL://:9093,CONTROLLER://:29093,PLAINTEXT://:19092",
    ), {9092: False, 9093: True}, {
        "advertised.listeners": "PLAINTEXT_HOST://localhost:9092,SSL://localhost:9093,PLAINTEXT://broker:19092",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
        "controller.listener.names": "CONTROLLER", "inter.broker.listener.name": "PLAINTEXT", "process.roles": "broker",
        "log.dirs": "/tmp/kraft-combined-logs", "group.initial.rebalance.delay.ms": "0", "offsets.topic.replication.factor": "1",
        "transaction.state.log.min.isr": "1", "transaction.state.log.replication.factor": "1", "ssl.client.auth": "required",
        "ssl.keystore.location": f"{SECRETS}/kafka01.keystore.jks", "ssl.keystore.password": PASSWORD,
        "ssl.key.password": PASSWORD,
        "ssl.truststore.location": f"{SECRETS}/kafka.truststore.jks", "ssl.truststore.password": PASSWORD,
    }),
    "docker-run": Example(COMBINED | ONE_REPLICA | kafka(
        LISTENERS="PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093", ADVERTISED_LISTENERS="PLAINTEXT://localhost:9092",
        LISTENER_SECURITY_PROTOCOL_MAP="CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT", CONTROLLER_QUORUM_VOTERS="1@localhost:9093",
        NUM_PARTITIONS=3,
    ), {9092: False}),
    "bitnami-in-kubernetes": Example({"KAFKA_KRAFT_CLUSTER_ID": "abcdefghijklmnopqrstuv"} | kafka(
        CFG_NODE_ID=0, CFG_PROCESS_ROLES="controller,broker", CFG_LISTENERS="PLAINTEXT://:9092,CONTROLLER://:9093",
        CFG_LISTENER_SECURITY_PROTOCOL_MAP="CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
        CFG_CONTROLLER_QUORUM_VOTERS="0@kafka:9093",
        CFG_CONTROLLER_LISTENER_NAMES="CONTROLLER", PORT="tcp://10.0.0.1:9092", SERVICE_HOST="10.0.0.1", HEAP_OPTS="-Xmx1g",
    ), {9092: False}),
    "testcontainers-java": Example(TESTCONTAINERS | {"CLUSTER_ID": CLUSTER_ID} | kafka(
        LISTENERS="CONTROLLER://0.0.0.0:9094,PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093",
        ADVERTISED_LISTENERS="PLAINTEXT://localhost:32768,BROKER://broker:9093",
    ), {9092: False}),
    "testcontainers-go": Example(TESTCONTAINERS | {"CLUSTER_ID": "test-cluster"} | kafka(BROKER_ID=1), {9093: False}),
    "testcontainers-python": Example(TESTCONTAINERS | {"CLUSTER_ID": "MkU3OEVBNTcwNTJENDM2Qk"} | kafka(
        BROKER_ID=1, LOG_FLUSH_INTERVAL_MESSAGES=10_000_000), {9093: False}),
    "testcontainers-node": Example(TESTCONTAINERS | {"CLUSTER_ID": CLUSTER_ID} | kafka(
        BROKER_ID=1, CONFLUENT_SUPPORT_METRICS_ENABLE="false"), {9093: False}),
}
