#!/usr/bin/env bash
# Signals the ZooKeeper servers that the adjacent zookeeper-server-start.sh started, and does not wait: zookeeper-server-stop.sh
#
# SIGNAL: the signal to send (default TERM), as in Kafka's script. Other ZooKeeper servers on this machine are not affected.
set -euo pipefail

base=$(cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.." && pwd)
. "$base/scripts/lib/java-server.sh"

signal_servers "-Dthalweg.zookeeper=$base" "No zookeeper server to stop"
