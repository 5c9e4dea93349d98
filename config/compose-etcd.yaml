# Three Thalweg brokers and three etcd members on one machine, for development and tests:
#
#   docker compose -f compose-etcd.yaml up --wait
#
# Clients on this machine connect to localhost:9092,localhost:9093,localhost:9094, and containers in this network to
# broker-1:19092,broker-2:19092,broker-3:19092. There is no authentication, so the ports are published on loopback only.
name: thalweg-etcd

x-etcd: &etcd
  image: gcr.io/etcd-development/etcd:v3.7.5
  restart: unless-stopped
  command:
    - etcd
    - --data-dir=/var/lib/etcd/data
    - --listen-client-urls=http://0.0.0.0:2379
    - --listen-peer-urls=http://0.0.0.0:2380
    - --initial-cluster=etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
    # By default etcd keeps all history, until its quota is full.
    - --auto-compaction-retention=1h

x-broker: &broker
  image: thalweg:0.5.0
  depends_on: [etcd-1, etcd-2, etcd-3]
  restart: unless-stopped
  # Time for the controlled shutdown, which moves leadership to the other brokers.
  stop_grace_period: 1m
  healthcheck:
    test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:9405/readyz"]
    interval: 2s
    timeout: 5s
    retries: 30

x-settings: &settings
  KAFKA_ETCD_ENDPOINTS: http://etcd-1:2379,http://etcd-2:2379,http://etcd-3:2379
  KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  # By default each broker would use every core of the machine.
  KAFKA_NUM_SHARDS: 1

services:
  etcd-1:
    <<: *etcd
    volumes: ["etcd-1:/var/lib/etcd"]
    environment:
      ETCD_NAME: etcd-1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-1:2380

  etcd-2:
    <<: *etcd
    volumes: ["etcd-2:/var/lib/etcd"]
    environment:
      ETCD_NAME: etcd-2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-2:2380

  etcd-3:
    <<: *etcd
    volumes: ["etcd-3:/var/lib/etcd"]
    environment:
      ETCD_NAME: etcd-3
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-3:2380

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
  etcd-1:
  etcd-2:
  etcd-3:
  broker-1:
  broker-2:
  broker-3:
