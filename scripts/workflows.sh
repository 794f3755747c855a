#!/usr/bin/env bash
# Checks the workflows for GitHub Actions with actionlint, from PATH or else from conda-forge. Without it, the check is
# skipped. With QUORUS_SKIP_NOTHING=1, that is a failure.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if actionlint=$(command -v actionlint) || actionlint=$(scripts/conda.sh actionlint actionlint actionlint)/actionlint; then
    exec "$actionlint" .github/workflows/*.yml
fi
echo "  skipped the workflows; to check them: install actionlint or micromamba"
[[ -z ${QUORUS_SKIP_NOTHING:-} ]]
