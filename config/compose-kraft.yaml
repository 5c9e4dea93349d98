# Three Thalweg brokers and a KRaft controller of Apache Kafka on one machine, for development and tests:
#
#   docker compose -f compose-kraft.yaml up --wait
#
# Clients on this machine connect to localhost:9092,localhost:9093,localhost:9094, and containers in this network to
# broker-1:19092,broker-2:19092,broker-3:19092. There is no authentication, so the ports are published on loopback only.
name: thalweg-kraft

x-broker: &broker
  image: thalweg:0.5.0
  depends_on: [controller]
  restart: unless-stopped
  # Time for the controlled shutdown, which moves leadership to the other brokers.
  stop_grace_period: 7m
  healthcheck:
    test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:9405/readyz"]
    interval: 2s
    timeout: 5s
    retries: 60

# The settings of both the controller and the brokers.
x-cluster: &cluster
  # Each node formats its empty volume with this id. `kafka-storage.sh random-uuid` prints a new one.
  CLUSTER_ID: dGhhbHdlZy1jb21wb3NlAA
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1000@controller:9090
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2

x-settings: &settings
  <<: *cluster
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  # By default each broker would use every core of the machine.
  KAFKA_NUM_SHARDS: 1

services:
  controller:
    image: apache/kafka:4.4.0
    restart: unless-stopped
    volumes: ["controller:/var/lib/kafka/data"]
    environment:
      <<: *cluster
      KAFKA_PROCESS_ROLES: controller
      KAFKA_NODE_ID: 1000
      KAFKA_LISTENERS: CONTROLLER://:9090
      KAFKA_LOG_DIRS: /var/lib/kafka/data

  broker-1:
    <<: *broker
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["broker-1:/var/lib/thalweg"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-1:19092,HOST://localhost:9092

  broker-2:
    <<: *broker
    ports: ["127.0.0.1:9093:9092"]
    volumes: ["broker-2:/var/lib/thalweg"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-2:19092,HOST://localhost:9093

  broker-3:
    <<: *broker
    ports: ["127.0.0.1:9094:9092"]
    volumes: ["broker-3:/var/lib/thalweg"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-3:19092,HOST://localhost:9094

volumes:
  controller:
  broker-1:
  broker-2:
  broker-3:
