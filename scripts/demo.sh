#!/usr/bin/env bash
# Builds the programs and runs the demo, which shows what Quorus is for. The demo itself is in
# chaos/demo.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

programs=${CARGO_TARGET_DIR:-target}/debug
if [[ ! -x $programs/quorus-demo ]]; then
    echo "demo: compiles RocksDB and then about 400 crates first, once; README.md says how long that takes" >&2
fi
scripts/cargo build --workspace --locked --bin quorusd --bin quorus --bin quorus-demo
exec "$programs/quorus-demo" "$@"
