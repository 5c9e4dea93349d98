#!/usr/bin/env bash
# Prints the records that it acquires in a share group; --help lists the options.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" console-share-consumer "$@"
