#!/usr/bin/env bash
# Lints the .proto files with buf, and compares them with the released ones. Uses the buf in PATH,
# or else one that npx can fetch. If there is neither, this script says so. It then succeeds,
# except with QUORUS_SKIP_NOTHING=1.
#
# At a release, `scripts/buf.sh release` also records today's files as the released ones.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

version=1.76.0
if command -v buf >/dev/null; then
    buf=(buf)
elif path=$(scripts/runtime.sh node) && PATH=$path && timeout 120 npx --yes "@bufbuild/buf@$version" --version >/dev/null 2>&1; then
    buf=(npx --yes "@bufbuild/buf@$version")
else
    echo "  skipped: neither buf nor an npx that can fetch it is here"
    [[ -z ${QUORUS_SKIP_NOTHING:-} ]] || exit 1
    exit 0
fi
"${buf[@]}" lint
"${buf[@]}" breaking --against proto/released.binpb
[[ ${1:-} != release ]] || "${buf[@]}" build --exclude-source-info --output proto/released.binpb
