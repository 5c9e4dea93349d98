#!/usr/bin/env bash
# Generates a cluster id, and formats and describes log directories; --help lists the commands.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" storage "$@"
