#!/usr/bin/env bash
# Moves replicas between brokers and log directories; --help lists the options.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" reassign-partitions "$@"
