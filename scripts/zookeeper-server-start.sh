#!/usr/bin/env bash
# Starts the ZooKeeper that comes with Kafka 3.2.0: zookeeper-server-start.sh [-daemon] zookeeper.properties
#
# In the foreground, or with -daemon in the background, its output added to $LOG_DIR/zookeeper.out (LOG_DIR: ./logs beside this
# directory); -daemon returns once ZooKeeper listens on its client port, and fails if it ends or takes two minutes.
# The first start installs it below ${THALWEG_CACHE:-~/.cache/thalweg}, which takes Maven and the network. JAVA_HOME,
# KAFKA_HEAP_OPTS, KAFKA_LOG4J_OPTS and KAFKA_OPTS do what they do in Kafka's script.
set -euo pipefail

if [ $# -lt 1 ]; then
  echo "USAGE: $0 [-daemon] zookeeper.properties"
  exit 1
fi

base=$(cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.." && pwd)
. "$base/scripts/lib/cache.sh"

die() { echo "zookeeper-server-start: $*" >&2; exit 1; }

setting() { # KEY: its value in the configuration, nothing if it is not there
  sed -n "s/^[[:space:]]*$1[[:space:]]*[=:][[:space:]]*//p" "$config" | tail -1 | tr -d '[:space:]'
}

daemon=
if [ "$1" = -daemon ]; then daemon=1; shift; fi
config=${1:-}
if [ ! -f "$config" ] || [ ! -r "$config" ]; then die "there is no file ${config:-zookeeper.properties} that can be read"; fi

java=${JAVA_HOME:+$JAVA_HOME/bin/}java
command -v "$java" >/dev/null || die "$java is missing; install Java 8 or newer (Debian: apt-get install default-jre-headless)"

address=$(setting clientPortAddress) port=$(setting clientPort)
if [ -z "$port" ]; then address=$(setting secureClientPortAddress) port=$(setting secureClientPort); fi
case $address in '' | 0.0.0.0 | ::) address=127.0.0.1 ;; esac
listens() { (exec 3<>"/dev/tcp/$address/$port") 2>/dev/null; }
if [ -n "$port" ] && listens; then
  die "port $port is taken; stop what listens there (another ZooKeeper?), or change clientPort in $config"
fi

jars=$(kafka_jars 3.2.0)
[ -d "$jars" ] || "$base/scripts/install-clients" kafka 3.2.0 || die "without its jars ZooKeeper cannot start"

# The stop script knows by the first property which ones were started from here.
# shellcheck disable=SC2206
command=("$java" "-Dthalweg.zookeeper=$base" ${KAFKA_HEAP_OPTS:--Xmx512M -Xms512M}
  ${KAFKA_LOG4J_OPTS:-"-Dlog4j.configuration=file:$base/config/log4j.properties"}
  -Djava.awt.headless=true ${KAFKA_OPTS:-} -cp "$jars/*" org.apache.zookeeper.server.quorum.QuorumPeerMain "$@")

if [ -z "$daemon" ]; then exec "${command[@]}"; fi

log_dir=${LOG_DIR:-$base/logs}
mkdir -p "$log_dir"
# A session of its own, so that the end of this terminal does not end it.
nohup setsid "${command[@]}" >>"$log_dir/zookeeper.out" 2>&1 </dev/null &
pid=$!

if [ -z "$port" ]; then
  echo "zookeeper-server-start: $config has neither clientPort nor secureClientPort, so ZooKeeper is not waited for" >&2
  exit 0
fi
deadline=$((SECONDS + 120))
until listens; do
  kill -0 "$pid" 2>/dev/null || die "ZooKeeper ended before it listened on port $port; see $log_dir/zookeeper.out"
  [ "$SECONDS" -lt "$deadline" ] || die "ZooKeeper (process $pid) does not listen on port $port after 120 s; see $log_dir/zookeeper.out"
  sleep 0.1
done
