#!/usr/bin/env bash
# Starts a KRaft controller of Apache Kafka: kafka-controller-start.sh [-daemon | -format] controller.properties [FORMAT_OPTION...]
#
# An unformatted directory is first formatted by Kafka's kafka-storage.sh, which gets the FORMAT_OPTIONs, such as --add-scram.
# --add-scram-file FILE takes a value of --add-scram from each line of FILE, which keeps passwords off all command lines. The
# cluster id is $CLUSTER_ID; a quorum of one controller gets a random one without it. With -format the script ends there.
#
# With -daemon the controller runs in the background and appends its output to $LOG_DIR/controller.out (default LOG_DIR: ../logs,
# relative to this script). The script then returns once the controller listens, and fails if it exits or takes two minutes.
#
# The first start installs Kafka $KAFKA_VERSION (default 4.4.0) in ${THALWEG_CACHE:-~/.cache/thalweg}, which requires Maven and network
# access. JAVA_HOME, KAFKA_HEAP_OPTS (default -Xmx256M), KAFKA_JVM_PERFORMANCE_OPTS, KAFKA_LOG4J_OPTS and KAFKA_OPTS work as in Kafka.
set -euo pipefail

if [ $# -lt 1 ] || [ "$1" = --help ] || [ "$1" = -h ]; then
  echo "USAGE: $0 [-daemon | -format] controller.properties [options of Kafka's kafka-storage.sh format]"
  exit 1
fi

base=$(cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.." && pwd)
. "$base/scripts/lib/cache.sh"
. "$base/scripts/lib/java-server.sh"

mode=
case $1 in -daemon | -format) mode=$1; shift ;; esac
config=${1:-}
if [ ! -f "$config" ] || [ ! -r "$config" ]; then die "cannot read the file ${config:-controller.properties}"; fi
shift
[ "$(setting process.roles)" = controller ] || die "$config needs process.roles=controller; see config/controller.properties"

# The first listener's address, as in NAME://HOST:PORT.
listener=$(setting listeners) && listener=${listener%%,*} && listener=${listener#*://}
address=${listener%:*} port=${listener##*:}
address=${address//[][]/}
[[ $port =~ ^[0-9]+$ ]] || die "$config needs listeners, such as CONTROLLER://localhost:9090"
if [ "$mode" != -format ] && listens "$address" "$port"; then
  die "port $port is already in use; stop the process that listens on it (another controller?), or change listeners in $config"
fi

# Unlike other settings, a path may contain spaces.
path_setting() { sed -n "s/^[[:space:]]*${1//./\\.}[[:space:]]*[=:][[:space:]]*//p" "$config" | tail -1 | sed 's/[[:space:]]*\(,.*\)\?$//'; }
directory=$(path_setting metadata.log.dir)
directory=${directory:-$(path_setting log.dirs)}
directory=${directory:-$(path_setting log.dir)}
[ -n "$directory" ] || die "$config needs log.dirs"
check_sample_directory log.dirs "$directory" kraft-controller-logs kraft-broker

java=${JAVA_HOME:+$JAVA_HOME/bin/}java
command -v "$java" >/dev/null || die "$java is missing; install Java 17 or newer (Debian: apt-get install default-jre-headless)"
version=${KAFKA_VERSION:-4.4.0}
jars=$(kafka_jars "$version")
[ -d "$jars" ] || "$base/scripts/install-kafka" "$version" || die "failed to install the jars of Kafka $version"
# Kafka 4 logs through reload4j here, and its unused Log4j 2 would report a missing configuration as an error.
# shellcheck disable=SC2206
jvm=("$java" ${KAFKA_HEAP_OPTS:--Xmx256M} ${KAFKA_JVM_PERFORMANCE_OPTS:--XX:+UseSerialGC} -Djava.awt.headless=true
  ${KAFKA_LOG4J_OPTS:--Dlog4j2.statusLoggerLevel=OFF "-Dlog4j.configuration=file:$base/config/log4j.properties"}
  ${KAFKA_OPTS:-} -cp "$jars/*")

# Whether the configuration names no controller but this one.
is_only_controller() {
  local voters servers advertised
  voters=$(setting controller.quorum.voters) servers=$(setting controller.quorum.bootstrap.servers)
  advertised=$(setting advertised.listeners)
  if [ -n "$voters" ]; then
    [[ $voters != *,* ]]
  else
    [[ $servers != *,* && ",$(setting listeners),$advertised," == *"://$servers,"* ]]
  fi
}

# Prints its arguments in the syntax of a Java argument file.
java_arguments() {
  local words=("${@//\\/\\\\}")
  printf '"%s"\n' "${words[@]//\"/\\\"}"
}

format() {
  local options=() users=() user id=${CLUSTER_ID:-} arguments
  while [ $# -gt 0 ]; do
    case $1 in
      --add-scram-file=*) set -- --add-scram-file "${1#*=}" "${@:2}" ;;
      --add-scram-file)
        [ -r "${2:-}" ] || die "cannot read the file of --add-scram-file"
        while read -r user || [ -n "$user" ]; do
          user=${user%$'\r'}
          [ -z "$user" ] || users+=(--add-scram "$user")
        done <"$2"
        [ ${#users[@]} -gt 0 ] || die "the file of --add-scram-file is empty"
        shift 2
        ;;
      *) options+=("$1"); shift ;;
    esac
  done
  if [ -z "$(setting controller.quorum.voters)" ] && [[ ! " ${options[*]} " =~ \ (-[sNI]|--standalone|--(no-)?initial-controllers) ]]; then
    # A second --standalone would found a second cluster, so it is assumed only where no other controller is named.
    is_only_controller || die "$directory is not formatted. After $config, add --standalone for the first controller of a new" \
      "cluster, or --no-initial-controllers for one that joins a running quorum"
    options+=(--standalone)
  fi
  if [ -z "$id" ]; then
    is_only_controller || die "$directory is not formatted. Set CLUSTER_ID to the same id for all controllers; kafka-storage.sh random-uuid prints one"
    # Kafka never generates an id that begins with a dash.
    until [[ $id == [A-Za-z0-9]* ]]; do id=$(head -c 16 /dev/urandom | base64 | tr '+/' '-_' | tr -d =); done
  fi
  # The tool's arguments reach Java in a private file that has no name.
  local file
  file=$(mktemp)
  exec {arguments}<"$file"
  rm "$file"
  java_arguments kafka.tools.StorageTool format --cluster-id="$id" --config "$config" "${options[@]}" "${users[@]}" >"/dev/fd/$arguments"
  # The tool would log the whole configuration, and prints the bootstrap records with the keys of SCRAM users.
  "${jvm[@]}" -Dthalweg.log.level=WARN "@/dev/fd/$arguments" | sed '/^Bootstrap metadata:/d' || die "failed to format $directory"
  exec {arguments}<&-
}

if [ ! -f "$directory/meta.properties" ]; then
  format "$@"
elif [ $# -gt 0 ]; then
  echo "$directory is already formatted, so the options for formatting have no effect" >&2
fi
id=$(config=$directory/meta.properties setting cluster.id)
[ "${CLUSTER_ID:-$id}" = "$id" ] ||
  die "$directory belongs to cluster $id, not to CLUSTER_ID $CLUSTER_ID. Use that id, or another directory for a new cluster"
echo "Cluster ID: $id"
[ "$mode" != -format ] || exit 0

# The stop script knows by this property which ones were started from here.
command=("${jvm[@]}" "-Dthalweg.controller=$base" kafka.Kafka "$config")
[ "$mode" = -daemon ] || exec "${command[@]}"
start_daemon controller.out "${command[@]}"
await_daemon "The controller" "$address" "$port"
