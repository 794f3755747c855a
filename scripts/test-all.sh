#!/usr/bin/env bash
# Runs the checks that `make verify test` leaves out. After a failed stage the others still run.
# No test may be skipped, so the script first installs the programs that they need.
set -uo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

export QUORUS_SKIP_NOTHING=1
STAGE_TIMES=$(mktemp)
export STAGE_TIMES
trap 'rm -f "$STAGE_TIMES"' EXIT

# The recorded workflows that two tests import are no part of the project. They may be beside the checkout.
if [[ -z ${QUORUS_WFINSTANCES:-} && -d ../shared/data/wfinstances ]]; then
    export QUORUS_WFINSTANCES=$PWD/../shared/data/wfinstances
fi
# The same holds for the conformance cases of CEL.
if [[ -z ${QUORUS_CEL_SPEC:-} && -d ../shared/data/cel-spec ]]; then
    export QUORUS_CEL_SPEC=$PWD/../shared/data/cel-spec
fi

scripts/timed.sh installs scripts/needs.sh install || exit
status=0
scripts/timed.sh gates scripts/verify.sh --rest || status=1
scripts/timed.sh tests scripts/test.sh --rest || status=1
scripts/timed.sh last-release scripts/last-release.sh || status=1

echo "test-all: the stages, in minutes and seconds"
cat "$STAGE_TIMES"
printf '%3d:%02d  in all\n' $((SECONDS / 60)) $((SECONDS % 60))
exit "$status"
