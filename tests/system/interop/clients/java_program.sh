#!/usr/bin/env bash
# Runs a single-file Java program with the libraries of one Kafka release: java_program.sh VERSION FILE ARGUMENT...
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=tests/system/interop/installed.sh
. ../installed.sh
version=$1; shift
log4j=$(../kafka log4j "$version")
exec java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dlog4j.configuration="file:$log4j" -cp "$(kafka_jars "$version")/*" "$@"
