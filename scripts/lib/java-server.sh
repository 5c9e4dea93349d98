# shellcheck shell=bash
# What the scripts that start and stop ZooKeeper and KRaft controllers share. Sourced, never run. The script sets `base`, the
# directory of the installation, and `config`, the server's properties file.
# shellcheck disable=SC2154

# The servers store credentials and ACLs.
umask g-w,o=

die() { echo "$(basename "$0" .sh): $*" >&2; exit 1; }

# setting KEY: its value in the configuration, without white space; nothing if it is not there
setting() { sed -n "1s/^\xef\xbb\xbf//; s/^[[:space:]]*${1//./\\.}[[:space:]]*[=:][[:space:]]*//p" "$config" | tail -1 | tr -d '[:space:]'; }

# check_sample_directory KEY DIRECTORY SAMPLE BROKERS: these servers start empty in a missing directory. So refuse the relative one of
# the sample file, data/SAMPLE, if their data may be elsewhere. BROKERS is the name of the brokers' directories beside it.
check_sample_directory() {
  local former=/tmp/$3
  [ "$2" = "data/$3" ] && [ ! -d "$2" ] || return 0
  [ . -ef "$base" ] ||
    die "$1=$2 is relative, and $PWD has no such directory. Start this script in $base, or set an absolute path in $config"
  [ -z "$(ls -A "$former" 2>/dev/null)" ] ||
    die "$former holds data, and $2 does not exist. To continue with that data, set this line in $config:
  $1=$former
and keep the brokers' log.dirs, such as /tmp/$4-1. A reboot may empty /tmp, so it is better to stop the servers and move their directories:
  mkdir -p data && mv $former /tmp/$4-[123] data/
To start empty instead, run: mkdir -p $2"
}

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
