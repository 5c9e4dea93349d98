#!/usr/bin/env bash
# Lists groups of all types; --help lists the options.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" groups "$@"
