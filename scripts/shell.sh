#!/usr/bin/env bash
# Checks that bash can parse every script. Also runs shellcheck if it is installed. With
# QUORUS_SKIP_NOTHING=1, it must be.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

scripts=(scripts/cargo scripts/*.sh examples/*/*.sh chaos/demo/showcase/*.sh .ci/run deploy/*.sh deploy/{image,tests,tests/sandbox}/*.sh deploy/deb/DEBIAN/p*)
for script in "${scripts[@]}"; do
    bash -n "$script"
done
if command -v shellcheck >/dev/null; then
    shellcheck "${scripts[@]}"
else
    echo "  skipped shellcheck: the scripts were only parsed; to run it: apt-get install shellcheck"
    [[ -z ${QUORUS_SKIP_NOTHING:-} ]]
fi
