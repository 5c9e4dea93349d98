# Three Thalweg brokers and a ZooKeeper on one machine, for development and tests:
#
#   docker compose -f compose.yaml up --wait
#
# Clients on this machine connect to localhost:9092,localhost:9093,localhost:9094, and containers in this network to
# broker-1:19092,broker-2:19092,broker-3:19092. There is no authentication, so the ports are published on loopback only.
#
# For a new cluster, use compose-etcd.yaml.
name: thalweg

x-broker: &broker
  image: thalweg:0.5.0
  depends_on: [zookeeper]
  restart: unless-stopped
  # Time for the controlled shutdown, which moves leadership to the other brokers.
  stop_grace_period: 1m
  healthcheck:
    test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:9405/readyz"]
    interval: 2s
    timeout: 5s
    retries: 30

x-settings: &settings
  KAFKA_CLUSTER_MODE: zookeeper
  KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
  KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  # By default each broker would use every core of the machine.
  KAFKA_NUM_SHARDS: 1

services:
  zookeeper:
    image: zookeeper:3.9
    restart: unless-stopped
    volumes: ["zookeeper-data:/data", "zookeeper-log:/datalog"]
    environment:
      # By default ZooKeeper keeps all snapshots, until the disk is full.
      ZOO_AUTOPURGE_PURGEINTERVAL: 1

  broker-1:
    <<: *broker
    ports: ["127.0.0.1:9092:9092"]
    volumes: ["broker-1:/var/lib/thalweg"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-1:19092,HOST://localhost:9092

  broker-2:
    <<: *broker
    ports: ["127.0.0.1:9093:9092"]
    volumes: ["broker-2:/var/lib/thalweg"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-2:19092,HOST://localhost:9093

  broker-3:
    <<: *broker
    ports: ["127.0.0.1:9094:9092"]
    volumes: ["broker-3:/var/lib/thalweg"]
    environment:
      <<: *settings
      KAFKA_BROKER_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://broker-3:19092,HOST://localhost:9094

volumes:
  zookeeper-data:
  zookeeper-log:
  broker-1:
  broker-2:
  broker-3:
