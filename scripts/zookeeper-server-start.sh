#!/usr/bin/env bash
# Starts the ZooKeeper that is bundled with Kafka 3.2.0: zookeeper-server-start.sh [-daemon] zookeeper.properties
#
# With -daemon it runs in the background and appends its output to $LOG_DIR/zookeeper.out (default LOG_DIR: ../logs, relative to
# this script). The script then returns once ZooKeeper listens on its client port, and fails if it exits or takes two minutes.
# The first start installs ZooKeeper in ${THALWEG_CACHE:-~/.cache/thalweg}, which requires Maven and network access. JAVA_HOME,
# KAFKA_HEAP_OPTS, KAFKA_LOG4J_OPTS and KAFKA_OPTS work as in Kafka's script.
set -euo pipefail

if [ $# -lt 1 ]; then
  echo "USAGE: $0 [-daemon] zookeeper.properties"
  exit 1
fi

base=$(cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.." && pwd)
. "$base/scripts/lib/cache.sh"
. "$base/scripts/lib/java-server.sh"

daemon=
if [ "$1" = -daemon ]; then daemon=1; shift; fi
config=${1:-}
if [ ! -f "$config" ] || [ ! -r "$config" ]; then die "cannot read the file ${config:-zookeeper.properties}"; fi
check_sample_directory dataDir "$(setting dataDir)" zookeeper thalweg

java=${JAVA_HOME:+$JAVA_HOME/bin/}java
command -v "$java" >/dev/null || die "$java is missing; install Java 8 or newer (Debian: apt-get install default-jre-headless)"

address=$(setting clientPortAddress) port=$(setting clientPort)
if [ -z "$port" ]; then address=$(setting secureClientPortAddress) port=$(setting secureClientPort); fi
if [ -n "$port" ] && listens "$address" "$port"; then
  die "port $port is already in use; stop the process that listens on it (another ZooKeeper?), or change clientPort in $config"
fi

jars=$(kafka_jars 3.2.0)
[ -d "$jars" ] || "$base/scripts/install-kafka" 3.2.0 || die "failed to install the ZooKeeper jars"

# The stop script knows by the first property which ones were started from here.
# shellcheck disable=SC2206
command=("$java" "-Dthalweg.zookeeper=$base" ${KAFKA_HEAP_OPTS:--Xmx512M -Xms512M}
  ${KAFKA_LOG4J_OPTS:-"-Dlog4j.configuration=file:$base/config/log4j.properties"}
  -Djava.awt.headless=true ${KAFKA_OPTS:-} -cp "$jars/*" org.apache.zookeeper.server.quorum.QuorumPeerMain "$@")

if [ -z "$daemon" ]; then exec "${command[@]}"; fi

start_daemon zookeeper.out "${command[@]}"
if [ -z "$port" ]; then
  echo "zookeeper-server-start: $config has neither clientPort nor secureClientPort, so this script does not wait for ZooKeeper" >&2
  exit 0
fi
await_daemon ZooKeeper "$address" "$port"
