#!/usr/bin/env bash
# Kafka Connect as in Kafka's quick start: a file becomes a topic and the topic a file, also with what is written later.
#
#   connect.sh BOOTSTRAP VERSION
set -euo pipefail
cd "$(dirname "$0")"
. ./installed.sh
bootstrap=$1 version=$2 topic=interop-connect-$2-$$
work=$(mktemp -d)
worker=
trap 'kill $worker 2>/dev/null && wait $worker || true; "$python" topic.py delete "$bootstrap" "$topic"; rm -rf "$work"' EXIT

cat >"$work/worker" <<P
bootstrap.servers=$bootstrap
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
offset.storage.file.filename=$work/offsets
listeners=http://127.0.0.1:0
P
printf 'name=%s-in\nconnector.class=FileStreamSource\nfile=%s\ntopic=%s\n' "$topic" "$work/in" "$topic" >"$work/source"
printf 'name=%s-out\nconnector.class=FileStreamSink\nfile=%s\ntopics=%s\n' "$topic" "$work/out" "$topic" >"$work/sink"

arrived() { # within a minute the second file is as the first
  for _ in $(seq 300); do
    cmp -s "$work/in" "$work/out" && return
    kill -0 "$worker" || break
    sleep 0.2
  done
  tail -30 "$work/log"
  echo "the sink has $(wc -l <"$work/out") lines of $(wc -l <"$work/in")"; exit 1
}

printf 'foo\nbar\n' >"$work/in"
touch "$work/out"
./kafka tool "$version" connect-standalone "$work/worker" "$work/source" "$work/sink" >"$work/log" 2>&1 &
worker=$!
arrived
seq 1000 >>"$work/in"
arrived
