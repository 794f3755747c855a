#!/usr/bin/env bash
# Installs an npm package that tests use into ~/.cache/quorus/FOLDER. May run repeatedly. If the package can't be
# installed, this script prints the reason and fails.
set -euo pipefail

if (($# != 3)); then
    echo "usage: scripts/npm.sh FOLDER PACKAGE VERSION" >&2
    exit 2
fi
name=$1 package=$2 version=$3
folder=$HOME/.cache/quorus/$name

fail() {
    echo "$name: $*" >&2
    exit 1
}

PATH=$("$(dirname "${BASH_SOURCE[0]}")/runtime.sh" node)
if ! grep -qs "\"version\": *\"$version\"" "$folder/node_modules/$package/package.json"; then
    timeout 60 npm view "$package@$version" version >/dev/null 2>&1 || fail "the npm registry does not answer for $package@$version"
    mkdir -p "$folder"
    npm install --prefix "$folder" --no-save --no-audit --no-fund --ignore-scripts --loglevel=error "$package@$version"
fi
