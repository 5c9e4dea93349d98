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

# A line "ID RACK STATE REPLICAS" for each broker of `thalweg balancer`, with - for no rack. None if the cluster cannot tell.
broker_rows() {
  { admin balancer --json 2>/dev/null || true; } | sed 's/"id":/\n/g' | awk '
    function field(key) { return match($0, "\"" key "\":(\"[^\"]+\"|[0-9]+)") ? substr($0, RSTART + length(key) + 3, RLENGTH - length(key) - 3) : "-" }
    NR > 1 { row = ($0 + 0) " " field("rack") " " field("state") " " field("replicas"); gsub("\"", "", row); print row }'
}

brokers_in() { broker_rows | sed -En "s/^([0-9]+) [^ ]+ ($1)\$/\1/p"; } # PATTERN of "STATE REPLICAS"
