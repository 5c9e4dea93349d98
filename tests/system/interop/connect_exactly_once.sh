#!/usr/bin/env bash
# Kafka Connect with exactly.once.source.support copies a file into a topic, and is killed meanwhile: each line must appear once.
#
#   connect_exactly_once.sh BOOTSTRAP
#
# This requires a distributed worker of Kafka 3.3 or newer.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=tests/system/interop/installed.sh
. ./installed.sh
bootstrap=$1 version=4.1.0
name=interop-exactly-once-$$
work=$(mktemp -d)
port=$(python3 -c 'from system.harness import broker; print(broker.free_port())')
worker=''

finish() {
  if [ -n "$worker" ]; then kill -9 "$worker" 2>/dev/null || true; wait "$worker" 2>/dev/null || true; fi
  local topic
  for topic in "$name"{,-config,-offsets,-status}; do "$python" topic.py delete "$bootstrap" "$topic" || true; done
  rm -rf "$work"
}
trap finish EXIT

fail() { tail -30 "$work/log"; echo "connect_exactly_once.sh: $*"; exit 1; }

cat >"$work/worker" <<P
bootstrap.servers=$bootstrap
group.id=$name
exactly.once.source.support=enabled
config.storage.topic=$name-config
offset.storage.topic=$name-offsets
status.storage.topic=$name-status
config.storage.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
offset.storage.partitions=1
status.storage.partitions=1
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
listeners=http://127.0.0.1:$port
session.timeout.ms=6000
heartbeat.interval.ms=1500
scheduled.rebalance.max.delay.ms=0
P

start() {
  ./kafka tool "$version" connect-distributed "$work/worker" >>"$work/log" 2>&1 &
  worker=$!
}

arrived() { # within a minute the topic has the lines of the file, each once, for those who read what is committed
  local _
  for _ in $(seq 120); do
    "$kcat" -C -q -e -b "$bootstrap" -X isolation.level=read_committed -t "$name" -p 0 >"$work/out"
    cmp -s "$work/in" "$work/out" && return
    kill -0 "$worker" || fail "the worker exited"
    sleep 0.5
  done
  fail "the topic has $(wc -l <"$work/out") lines of $(wc -l <"$work/in")"
}

"$python" topic.py create "$bootstrap" "$name" 1
seq 1000 >"$work/in"
start
"$python" connector.py "$port" "$name" connector.class=FileStreamSource file="$work/in" topic="$name" exactly.once.support=required ||
  fail "the connector could not be configured"
arrived
before=$("$python" offsets.py "$bootstrap" "$name" 0)
seq 1001 200000 >>"$work/in"
until [ "$("$python" offsets.py "$bootstrap" "$name" 0)" -gt "$before" ]; do :; done
kill -9 "$worker"
wait "$worker" || true
echo "killed at offset $("$python" offsets.py "$bootstrap" "$name" 0)"
start
arrived
echo "$(wc -l <"$work/out") lines, each once"
