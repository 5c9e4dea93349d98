#!/usr/bin/env bash
# Runs preferred and unclean leader elections; --help lists the options.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" leader-election "$@"
