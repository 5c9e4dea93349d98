#!/usr/bin/env bash
# Creates, renews, expires and describes delegation tokens; --help lists the options.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" delegation-tokens "$@"
