#!/usr/bin/env bash
# Lists, describes, resets and deletes share groups; --help lists the options.
exec "$(dirname "$(readlink -f "$0")")/thalweg-run.sh" share-groups "$@"
