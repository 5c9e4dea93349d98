#!/usr/bin/env bash
# Starts the server: kafka-server-start.sh [-daemon] server.properties [--override property=value]*
#
# In the foreground, or with -daemon in the background, its output added to $LOG_DIR/kafkaServer.out (LOG_DIR: ./logs beside
# this directory). The program is $THALWEG_SERVER, one beside this script, target/release/thalweg-server, or the one in PATH.
set -euo pipefail

if [ $# -lt 1 ]; then
  echo "USAGE: $0 [-daemon] server.properties [--override property=value]*"
  exit 1
fi

here=$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")
base=$(cd "$here/.." && pwd)

find_server() {
  if [ -n "${THALWEG_SERVER:-}" ]; then
    [ -x "$THALWEG_SERVER" ] && { echo "$THALWEG_SERVER"; return; }
    echo "THALWEG_SERVER=$THALWEG_SERVER is no program" >&2
    return 1
  fi
  local program
  for program in "$here/thalweg-server" "${CARGO_TARGET_DIR:-$base/target}/release/thalweg-server"; do
    [ -x "$program" ] && { echo "$program"; return; }
  done
  command -v thalweg-server && return
  echo "thalweg-server is not built. Build it with: cargo build --release (in $base)" >&2
  echo "On two cores that takes 6 to 19 minutes, and also builds the tools." >&2
  return 1
}

daemon=
if [ "$1" = -daemon ]; then daemon=1; shift; fi
server=$(find_server)

# The sample for KRaft had its directory under /tmp in release 0.4.0. The server would only advise to format the new one.
sample=
[ ! -f "${1:-}" ] || [ ! -r "$1" ] || sample=$(sed -n 's|^log\.dirs=data/\(kraft-broker-[a-z0-9]*\)$|\1|p' -- "$1" | tail -1)
if [[ -n $sample && ! -d data/$sample && -e /tmp/$sample/meta.properties && $* != *log.dirs=* ]]; then
  printf '%s\n' "/tmp/$sample holds a broker's data, and data/$sample does not exist. Move it there, or set this line in $1:" \
    "  log.dirs=/tmp/$sample" >&2
  exit 1
fi

if [ -z "$daemon" ]; then exec "$server" "$@"; fi

log_dir=${LOG_DIR:-$base/logs}
# The log names topics, users and clients.
(umask o= && mkdir -p "$log_dir" && : >>"$log_dir/kafkaServer.out")
[ ! -O "$log_dir/kafkaServer.out" ] || [ ! -f "$log_dir/kafkaServer.out" ] || chmod o= "$log_dir/kafkaServer.out"
# A session of its own, so that the end of this terminal does not end the server.
# Appended: there is no other log, and the last words of a server that crashed are needed after it was started again.
nohup setsid "$server" "$@" >>"$log_dir/kafkaServer.out" 2>&1 </dev/null &
