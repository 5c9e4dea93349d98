#!/usr/bin/env bash
# Signals the KRaft controllers that the adjacent kafka-controller-start.sh started, and does not wait: kafka-controller-stop.sh
#
# SIGNAL: the signal to send (default TERM), as in Kafka's scripts. Other Kafka servers on this machine are not affected.
set -euo pipefail

base=$(cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.." && pwd)
. "$base/scripts/lib/java-server.sh"

signal_servers "-Dthalweg.controller=$base" "No kafka controller to stop"
