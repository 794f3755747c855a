#!/usr/bin/env bash
# Installs Python programs below ~/.cache/quorus, once. Prints the folder with them.
#
#   deploy/tools.sh REQUIREMENTS_FILE
set -euo pipefail

folder=$HOME/.cache/quorus/deploy-$(cksum <"$1" | cut -d ' ' -f 1)
if [[ ! -f $folder/installed ]]; then
    python3 -m venv --clear "$folder"
    timeout 300 "$folder/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: --requirement "$1" >&2
    touch "$folder/installed"
fi
echo "$folder/bin"
