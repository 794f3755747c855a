#!/usr/bin/env bash
# Lets schemathesis call every method of the HTTP API with generated requests. It fails for a server error, and for an answer that
# docs/openapi.json does not allow. The same seed gives the same requests.
#
#   scripts/schemathesis.sh install    installs schemathesis below ~/.cache/quorus. May run repeatedly
#   scripts/schemathesis.sh            runs it, against a new node. SEED=2 and EXAMPLES=100 try other and more requests
#
# QUORUS_PROGRAMS is the folder with quorusd; by default that of the debug build.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=4.32.5
folder=$HOME/.cache/quorus/schemathesis-$version

if [[ ! -f $folder/installed ]]; then
    python3 -m venv --clear "$folder"
    timeout 300 "$folder/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: "schemathesis==$version"
    touch "$folder/installed"
fi
[[ ${1:-} != install ]] || exit 0

export QUORUS_PROGRAMS=${QUORUS_PROGRAMS:-${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}/debug} PYTHONDONTWRITEBYTECODE=1
# Requests can make a node connect to others. This network has only a loopback address.
# shellcheck disable=SC2016 # The inner shell gets the command as its arguments.
exec unshare --net --map-current-user --keep-caps sh -c 'ip link set lo up && exec "$@"' sh "$folder/bin/python" node/tests/openapi/check.py
