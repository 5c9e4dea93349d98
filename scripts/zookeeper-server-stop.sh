#!/usr/bin/env bash
# Signals the ZooKeeper servers that the adjacent zookeeper-server-start.sh started, and does not wait: zookeeper-server-stop.sh
#
# SIGNAL: the signal to send (default TERM), as in Kafka's script. Other ZooKeeper servers on this machine are not affected.
set -euo pipefail

base=$(cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.." && pwd)

pids=()
for pid in $(pgrep -x -u "$(id -u)" java || true); do
  # Arguments end with a zero byte each.
  if grep -qzxF -e "-Dthalweg.zookeeper=$base" "/proc/$pid/cmdline" 2>/dev/null; then pids+=("$pid"); fi
done

if [ ${#pids[@]} = 0 ]; then
  echo "No zookeeper server to stop"
  exit 1
fi
kill -s "${SIGNAL:-TERM}" "${pids[@]}"
