#!/usr/bin/env bash
# Asks this user's brokers to stop, and does not wait: kafka-server-stop.sh [--node-id=ID] [--process-role=ROLE] [FILE...]
#
# Without arguments it stops all of them, as Kafka's script does, except those in containers.
#   --node-id       only those whose file or --override sets this node.id or broker.id
#   --process-role  broker, or controller, which no Thalweg server is
#   FILE            only those that were started with one of these properties files
#   SIGNAL          in the environment: the signal to send (TERM), as in Kafka's script
set -euo pipefail

usage() { sed -n '2,8s/^# \{0,1\}//p' "$0"; }

signal=${SIGNAL:-TERM} wanted_id='' role=broker files=()
for argument; do
  case $argument in
    -h | --help) usage; exit ;;
    --node-id=?*) wanted_id=${argument#*=} ;;
    --process-role=broker | --process-role=controller) role=${argument#*=} ;;
    -* | '') usage >&2; exit 2 ;;
    *) files+=("$argument") ;;
  esac
done

is_own_broker() { # PROCESS
  # Without pgrep, which small systems do not have. The name is cut to 15 letters there: thalweg-server has 14.
  [ "$(cat "$1/comm" 2>/dev/null)" = thalweg-server ] && [ -O "$1" ] || return 1
  # A container's processes are listed too, and its user often has the same id.
  [ ! -e "$1/ns/pid" ] || [ "$1/ns/pid" -ef /proc/self/ns/pid ]
}

# Sets `config` to the path of a broker's properties file, and `overrides` to the settings on its command line.
read_command_line() { # PROCESS
  local word previous=
  config=/dev/null overrides=()
  { read -r -d '' word; while read -r -d '' word; do
      case $previous:$word in
        --override:* | *:--override=*) overrides+=("${word#--override=}") ;;
        *:-*) ;;
        *:/*) config=$1/root$word ;;
        *) config=$1/cwd/$word ;;
      esac
      previous=$word
    done; } <"$1/cmdline"
}

node_id() {
  { cat "$config" 2>/dev/null; printf '\n%s' "${overrides[@]}"; } |
    sed -nE 's/^[[:space:]]*(node|broker)\.id[[:space:]]*[=:][[:space:]]*([0-9]+).*/\2/p' | tail -1
}

is_selected() { # PROCESS
  local file
  [ "$role" = broker ] && read_command_line "$1" || return 1
  [ -z "$wanted_id" ] || [ "$(node_id)" = "$wanted_id" ] || return 1
  for file in "${files[@]}"; do [ ! "$file" -ef "$config" ] || return 0; done
  [ ${#files[@]} = 0 ]
}

pids=()
for process in /proc/[0-9]*; do
  if is_own_broker "$process" && is_selected "$process"; then pids+=("${process#/proc/}"); fi
done

if [ ${#pids[@]} = 0 ]; then
  echo "No kafka server to stop"
  exit 1
fi
kill -s "$signal" "${pids[@]}"
