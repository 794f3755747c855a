#!/usr/bin/env bash
# Runs cargo-deny, from PATH or else from conda-forge.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if deny=$(command -v cargo-deny) || deny=$(scripts/conda.sh cargo-deny cargo-deny cargo-deny=0.19)/cargo-deny; then
    exec "$deny" --locked "$@"
fi
echo "deny: to install it by hand: cargo install cargo-deny --locked" >&2
exit 1
