#!/usr/bin/env bash
# Kafka Streams as in Kafka's quick start: words are counted, and go on being counted after a restart that finds no local state.
# In the end Kafka's tool resets the application: its internal topics are gone, and it would begin anew.
#
#   streams.sh BOOTSTRAP VERSION GUARANTEE      GUARANTEE: at_least_once, exactly_once_v2 (in transactions)
set -euo pipefail
cd "$(dirname "$0")"
. ./installed.sh
bootstrap=$1 version=$2 guarantee=$3
application=interop-streams-$version-$$ input=interop-words-$version-$$ output=interop-counts-$version-$$
work=$(mktemp -d)
counter=
trap 'kill $counter 2>/dev/null && wait $counter || true; for topic in "$input" "$output"; do "$python" topic.py delete "$bootstrap" "$topic"; done; rm -rf "$work"' EXIT

fail() { tail -30 "$work/log"; echo "streams.sh: $*"; exit 1; }

count_words() { # SESSION_MS
  # A member that stops does not leave its group, so the next one waits for the end of its session.
  clients/java_program.sh "$version" WordCount.java "$input" "$output" bootstrap.servers="$bootstrap" application.id="$application" \
    state.dir="$work/state" processing.guarantee="$guarantee" commit.interval.ms=100 session.timeout.ms="$1" \
    heartbeat.interval.ms=1500 >>"$work/log" 2>&1 &
  counter=$!
}

stop() { kill "$counter"; wait "$counter" || true; }

counts() { # the last count of each word
  "$kcat" -C -q -e -b "$bootstrap" -X isolation.level=read_committed -t "$output" -p 0 -s value='>q' -f '%k=%s\n' |
    awk -F= '{ last[$1] = $2 } END { for (word in last) print word "=" last[word] }' | sort | paste -sd' '
}

expect() { # COUNTS, within a minute
  for _ in $(seq 120); do
    [ "$(counts)" = "$1" ] && return
    kill -0 "$counter" || fail "the application ended"
    sleep 0.5
  done
  fail "counted '$(counts)', not '$1'"
}

"$python" topic.py create "$bootstrap" "$input" 2
"$python" topic.py create "$bootstrap" "$output" 1
echo "all streams lead to kafka" | "$kcat" -P -b "$bootstrap" -t "$input" -p 0
echo "hello kafka streams" | "$kcat" -P -b "$bootstrap" -t "$input" -p 1
count_words 6000
expect "all=1 hello=1 kafka=2 lead=1 streams=2 to=1"
stop

rm -r "$work/state"
echo "join kafka summit" | "$kcat" -P -b "$bootstrap" -t "$input" -p 1
# The reset tool fails if the session expires while it removes the member.
count_words 300000
expect "all=1 hello=1 join=1 kafka=3 lead=1 streams=2 summit=1 to=1"
stop

servers=--bootstrap-server
[ "${version%%.*}" = 3 ] && servers=--bootstrap-servers
./kafka tool "$version" streams-application-reset $servers "$bootstrap" --application-id "$application" --input-topics "$input" --force ||
  fail "the application could not be reset"
if "$kcat" -L -b "$bootstrap" | grep "$application"; then fail "its internal topics are still there"; fi
