#!/usr/bin/env bash
# Shows the id and the endpoints of a cluster; --help lists the options.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" cluster "$@"
