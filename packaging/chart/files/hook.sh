#!/bin/sh
# shellcheck shell=dash
# The start of every hook's script. BusyBox runs it in the image of kubectl. A hook keeps no state, so it can be repeated at any point.
set -eu
# shellcheck disable=SC3040
set -o pipefail

die() { echo "$*" >&2; exit 1; }

# A wait is a state, which is logged when it changes.
say() {
  [ "$*" = "${said:-}" ] || echo "$(date -u +%T) $*"
  said=$*
}

kube() { timeout 60 kubectl --namespace "$NAMESPACE" "$@"; }

host_of() { echo "$1.${1%-*}.$NAMESPACE.svc"; } # POD

# Every cluster has these three brokers.
bootstrap() { echo "$(host_of "$NAME-0"):$1,$(host_of "$NAME-1"):$1,$(host_of "$NAME-2"):$1"; } # PORT

trust() {
  local file=$AUTHORITY
  [ -e "$file" ] || file=/etc/kafka/secrets/$AUTHORITY_FILE
  printf '%s\n' ssl.truststore.type=PEM "ssl.truststore.location=$file"
}

# Runs a tool with the servers' certificate, which is a super user's.
admin() {
  local secret=/etc/kafka/secrets
  {
    trust
    printf '%s\n' security.protocol=SSL ssl.keystore.type=PEM ssl.keystore.location=/tmp/identity.pem
  } >/tmp/admin.properties
  { sed -n '/BEGIN .*PRIVATE KEY/,/END /p' "$secret/$KEY_FILE" && echo && sed -n '/BEGIN CERTIFICATE/,/END /p' "$secret/$CERTIFICATE_FILE"; } \
    >/tmp/identity.pem
  /tools/thalweg "$@" --bootstrap-server "$(bootstrap 9092)" --command-config /tmp/admin.properties
}

# The ids of the brokers whose state and replicas, as `thalweg balancer` shows them, match the pattern. None if the cluster cannot tell.
brokers_in() { # PATTERN
  { admin balancer --json 2>/dev/null || true; } | sed 's/"id":/\n/g' | awk -v pattern="^($1)\$" '
    function field(key) { return match($0, "\"" key "\":(\"[^\"]*\"|[0-9]+)") ? substr($0, RSTART + length(key) + 3, RLENGTH - length(key) - 3) : "" }
    NR > 1 { row = field("state") " " field("replicas"); gsub("\"", "", row); if (row ~ pattern) print $0 + 0 }'
}
