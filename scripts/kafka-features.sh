#!/usr/bin/env bash
# Shows and changes the feature levels of a cluster; --help lists the options.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" features "$@"
