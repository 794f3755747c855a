#!/usr/bin/env bash
# Checks the Helm chart without Kubernetes: it is rendered with several values. `make test-deploy` installs it for real.
#
#   scripts/chart.sh            checks it if its tools are installed. With QUORUS_SKIP_NOTHING=1, they must be
#   scripts/chart.sh install    installs Helm and pytest. May run repeatedly
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

PATH=$PATH:${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}/helm/bin

if [[ ${1:-} == install ]]; then
    command -v helm >/dev/null || scripts/helm.sh >/dev/null
    deploy/tools.sh deploy/tests/requirements.txt >/dev/null
elif command -v helm >/dev/null && command -v promtool >/dev/null; then
    pytest=$(deploy/tools.sh deploy/tests/requirements.txt)/pytest
    PYTHONDONTWRITEBYTECODE=1 "$pytest" --quiet -p no:cacheprovider deploy/helm/test_rendered.py
else
    echo "  skipped the chart; to check it: scripts/needs.sh install"
    [[ -z ${QUORUS_SKIP_NOTHING:-} ]]
fi
