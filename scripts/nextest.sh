#!/usr/bin/env bash
# Prints the folder with cargo-nextest, which runs the tests of all programs side by side. If this machine
# lacks it, it is installed from conda-forge. If that is not possible, this script says how to get it, and fails.
set -euo pipefail

if found=$(PATH=$PATH:${CARGO_HOME:-$HOME/.cargo}/bin command -v cargo-nextest); then
    dirname "$found"
elif ! "$(dirname "${BASH_SOURCE[0]}")/conda.sh" nextest cargo-nextest 'cargo-nextest>=0.9.132'; then
    echo "nextest: to install it by hand: cargo install cargo-nextest --locked" >&2
    exit 1
fi
