#!/usr/bin/env bash
# Compares the speed of Quorus with that of a peer: a released binary of Restate, which npm installs
# into the target folder. Both do the same work. The comparison itself is in benches/peer. If the
# peer can't be installed, this script says so and succeeds.
#
#   scripts/bench-peer.sh                                   three rounds with 1, 64, 256 and 1024 clients, the build of `make dist`
#   scripts/bench-peer.sh --steady                          three rounds of ten minutes with 256 clients, payloads and removal of ended runs
#   PROFILE=measure scripts/bench-peer.sh --rounds 1 --concurrency 16
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=1.8.1
package=@restatedev/restate-server-linux-x64
profile=${PROFILE:-dist}
target=${CARGO_TARGET_DIR:-$PWD/target}
scratch=$target/peer
export CARGO_TARGET_DIR=$target

skip() {
    echo "bench-peer: skipped: $*"
    exit 0
}

[[ $(uname -sm) == 'Linux x86_64' ]] || skip "the peer's binary is for Linux on x86-64, this is $(uname -sm)"
command -v npm >/dev/null || skip "npm is not installed, and the peer's binary comes through it"

server=$scratch/node_modules/$package/bin/restate-server
installed=$scratch/node_modules/$package/package.json
if ! grep -qs "\"version\": *\"$version\"" "$installed"; then
    timeout 60 npm view "$package@$version" version >/dev/null 2>&1 || skip "the npm registry does not answer for $package@$version"
    mkdir -p "$scratch"
    npm install --prefix "$scratch" --no-save --no-audit --no-fund --loglevel=error "$package@$version"
fi

case $profile in
dev) built=$target/debug ;;
*) built=$target/$profile ;;
esac
if [[ $profile == dist && ${PGO:-} != 0 ]]; then
    programs=$(scripts/pgo.sh quorusd quorus quorus-bench)
else
    scripts/cargo build --workspace --locked --bin quorusd --bin quorus --bin quorus-bench --profile "$profile"
    programs=$built
fi
scripts/cargo build --manifest-path benches/peer/Cargo.toml --locked --profile "$profile"

exec "$built/quorus-bench-peer" compare --server "$server" --server-version "$version" --quorus-bench "$programs/quorus-bench" \
    --folder "$scratch/data" --out "$scratch/result.json" "$@"
