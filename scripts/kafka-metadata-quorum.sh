#!/usr/bin/env bash
# Describes and changes the quorum of KRaft controllers; --help lists the options.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" metadata-quorum "$@"
