#!/usr/bin/env bash
# Prints the folder with a program that tests use. micromamba installs it from conda-forge into the target folder, once.
# Tests find it there or in PATH. Without micromamba, this script fails.
set -euo pipefail

if (($# != 3)); then
    echo "usage: scripts/conda.sh FOLDER PROGRAM PACKAGE" >&2
    exit 2
fi
name=$1 program=$2 package=$3
folder=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}/$name

if [[ ! -x $folder/bin/$program ]]; then
    if ! command -v micromamba >/dev/null; then
        echo "$name: micromamba is not installed, and $program comes through it" >&2
        exit 1
    fi
    # An interrupted installation may have left a part.
    rm -rf "$folder"
    timeout 300 micromamba create --yes --quiet --prefix "$folder" --override-channels --channel conda-forge "$package" >&2
fi
echo "$folder/bin"
