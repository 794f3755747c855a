#!/usr/bin/env bash
# Installs the official Python client of the Model Context Protocol into ~/.cache/quorus/mcp, for the test of `quorus mcp`
# (node/tests/process/interfaces/assistant.rs). May run repeatedly.
set -euo pipefail

version=2.4.1
folder=$HOME/.cache/quorus/mcp

if ! grep -qsx "$version" "$folder/installed"; then
    # An interrupted installation may have left a part.
    rm -rf "$folder"
    PATH=$("$(dirname "${BASH_SOURCE[0]}")/runtime.sh" python)
    python3 -m venv "$folder"
    timeout 300 "$folder/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: "mcp==$version"
    echo "$version" >"$folder/installed"
fi
