#!/usr/bin/env bash
# Runs a check, unless it has passed before. The folder that PASSED names has a file for each check that has.
# Without PASSED, the check always runs.
#
#   scripts/once.sh NAME COMMAND...
set -euo pipefail

name=$1
shift
[[ -n ${PASSED:-} ]] || exec "$@"

if [[ -f $PASSED/$name ]]; then
    echo "$name has passed before"
    exit 0
fi
"$@"
# The folder has the name of its commit. A result counts only if the checkout is still that commit.
if [[ $(git rev-parse HEAD) == "${PASSED##*/}" && -z $(git status --porcelain) ]]; then
    touch "$PASSED/$name"
else
    echo "$name has passed, but the checkout has changed meanwhile" >&2
    exit 1
fi
