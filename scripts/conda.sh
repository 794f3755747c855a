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

if [[ ! -x $folder/bin/$program || -e $folder.unfinished ]]; then
    if ! command -v micromamba >/dev/null; then
        echo "$name: micromamba is not installed, and $program comes through it" >&2
        exit 1
    fi
    echo "$name: installing $package from conda-forge, once" >&2
    # An interrupted installation may have left a part.
    mkdir -p "$folder.unfinished"
    rm -rf "$folder"
    # With --quiet, micromamba would hide its errors, too.
    if ! log=$(timeout 300 micromamba create --yes --prefix "$folder" --override-channels --channel conda-forge "$package" 2>&1); then
        tail -n 15 <<<"$log" >&2
        echo "$name: micromamba could not install $package" >&2
        rm -rf "$folder"
        exit 1
    fi
    rm -rf "$folder.unfinished"
fi
echo "$folder/bin"
