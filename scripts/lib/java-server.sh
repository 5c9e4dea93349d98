# shellcheck shell=bash
# What the scripts that start and stop ZooKeeper and KRaft controllers share. Sourced, never run. The script sets `base`, the
# directory of the installation, and `config`, the server's properties file.
# shellcheck disable=SC2154

die() { echo "$(basename "$0" .sh): $*" >&2; exit 1; }

# setting KEY: its value in the configuration, without white space; nothing if it is not there
setting() { sed -n "1s/^\xef\xbb\xbf//; s/^[[:space:]]*${1//./\\.}[[:space:]]*[=:][[:space:]]*//p" "$config" | tail -1 | tr -d '[:space:]'; }

# listens ADDRESS PORT
listens() {
  local address=$1
  case $address in '' | 0.0.0.0 | ::) address=127.0.0.1 ;; esac
  (exec 3<>"/dev/tcp/$address/$2") 2>/dev/null
}

# start_daemon FILE COMMAND...: appends its output to FILE in $LOG_DIR, and sets `log` and `pid`
start_daemon() {
  log=${LOG_DIR:-$base/logs}/$1
  mkdir -p "$(dirname "$log")"
  # A session of its own, so that the end of this terminal does not end it.
  nohup setsid "${@:2}" >>"$log" 2>&1 </dev/null &
  pid=$!
}

# await_daemon NAME ADDRESS PORT
await_daemon() {
  local deadline=$((SECONDS + 120))
  until listens "$2" "$3"; do
    kill -0 "$pid" 2>/dev/null || die "$1 exited before it listened on port $3; see $log"
    [ "$SECONDS" -lt "$deadline" ] || die "$1 (process $pid) is not listening on port $3 after 120 s; see $log"
    sleep 0.1
  done
}

# signal_servers ARGUMENT MESSAGE: signals this user's JVMs that have the argument; prints MESSAGE and exits if there is none
signal_servers() {
  local pid pids=()
  for pid in $(pgrep -x -u "$(id -u)" java || true); do
    # Arguments end with a zero byte each.
    if grep -qzxF -e "$1" "/proc/$pid/cmdline" 2>/dev/null; then pids+=("$pid"); fi
  done
  if [ ${#pids[@]} = 0 ]; then
    echo "$2"
    exit 1
  fi
  kill -s "${SIGNAL:-TERM}" "${pids[@]}"
}
