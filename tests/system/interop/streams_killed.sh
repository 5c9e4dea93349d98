#!/usr/bin/env bash
# Kills a Kafka Streams application with exactly_once_v2 repeatedly while input arrives: its committed counts must be exact.
#
#   streams_killed.sh BOOTSTRAP VERSION
#
# Without a cache the application emits every intermediate count. So read_committed must show 1, 2, 3 and so on for every word,
# each once. The transactional id is stored in the state directory: if that is lost too, only the timeout aborts the open
# transaction.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=tests/system/interop/installed.sh
. ./installed.sh
bootstrap=$1 version=$2
name=interop-killed-$version-$$
input=$name-words output=$name-counts
work=$(mktemp -d)
counter='' writer=''

finish() {
  touch "$work/enough"
  if [ -n "$counter" ]; then kill -9 "$counter" 2>/dev/null || true; wait "$counter" 2>/dev/null || true; fi
  if [ -n "$writer" ]; then wait "$writer" || true; fi
  local topic
  for topic in $("$kcat" -L -b "$bootstrap" | grep -o "${name}[^\"]*"); do
    "$python" topic.py delete "$bootstrap" "$topic"
  done
  rm -rf "$work"
}
trap finish EXIT

fail() { tail -30 "$work/log"; echo "streams_killed.sh: $*"; exit 1; }

start() {
  clients/java_program.sh "$version" WordCount.java "$input" "$output" bootstrap.servers="$bootstrap" application.id="$name" \
    state.dir="$work/state" processing.guarantee=exactly_once_v2 group.instance.id=one commit.interval.ms=100 \
    cache.max.bytes.buffering=0 statestore.cache.max.bytes=0 >>"$work/log" 2>&1 &
  counter=$!
}

counts() { # each that is committed, as `WORD COUNT`
  "$kcat" -C -q -e -b "$bootstrap" -X isolation.level=read_committed -t "$output" -p 0 -s value='>q' -f '%k %s\n' >"$work/counts"
}

await() { # RECORDS: so many are committed, within a minute
  local _
  for _ in $(seq 120); do
    counts
    [ "$(wc -l <"$work/counts")" -ge "$1" ] && return
    kill -0 "$counter" || fail "the application exited"
    sleep 0.5
  done
  fail "$(wc -l <"$work/counts") counts are committed, not $1"
}

write() { # lines of two words, until it is enough
  local number=0
  while [ ! -e "$work/enough" ]; do
    echo "every $((number++ % 7))"
    sleep 0.02
  done | tee "$work/lines" | "$kcat" -P -b "$bootstrap" -t "$input" -X acks=all
}

"$python" topic.py create "$bootstrap" "$input" 2
"$python" topic.py create "$bootstrap" "$output" 1
write &
writer=$!
: >"$work/counts"
for lost in nothing state nothing; do
  start
  await $(($(wc -l <"$work/counts") + 50))
  kill -9 "$counter"
  wait "$counter" || true
  [ $lost = nothing ] || rm -r "$work/state"
done
start
touch "$work/enough"
wait "$writer"
writer=
await $((2 * $(wc -l <"$work/lines")))
awk '$2 != ++reached[$1] { print "after", reached[$1] - 1, "of", $1, "came", $2; exit 1 }' "$work/counts" || fail "counts are not exact"
tr ' ' '\n' <"$work/lines" | sort | uniq -c | awk '{ print $2, $1 }' >"$work/wanted"
awk '{ last[$1] = $2 } END { for (word in last) print word, last[word] }' "$work/counts" | sort | diff "$work/wanted" - || fail "the final counts differ"
echo "$(wc -l <"$work/counts") counts, each once"
