#!/usr/bin/env bash
# Checks the Python files of the tests with ruff.
#
#   scripts/ruff.sh            checks them if ruff is installed. With QUORUS_SKIP_NOTHING=1, it must be
#   scripts/ruff.sh install    installs ruff below ~/.cache/quorus. May run repeatedly
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=0.17.8
folder=$HOME/.cache/quorus/ruff-$version

if [[ ${1:-} == install ]]; then
    [[ ! -x $folder/bin/ruff ]] || exit 0
    python3 -m venv "$folder"
    timeout 300 "$folder/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: "ruff==$version"
elif [[ -x $folder/bin/ruff ]]; then
    "$folder/bin/ruff" check --quiet --no-cache node/tests
else
    echo "  skipped ruff; to run it: scripts/ruff.sh install"
    [[ -z ${QUORUS_SKIP_NOTHING:-} ]]
fi
