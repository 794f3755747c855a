#!/usr/bin/env bash
# Runs the checks that are too long for CI. After a failed check the others still run.
#
#   scripts/check-release.sh [CHECK...]     all by default; each is a target of make
set -uo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

all=(mutants sim sim-recorded sim-layouts gameday test-libraries fuzz test-deploy)
checks=("$@")
((${#checks[@]})) || checks=("${all[@]}")
for check in "${checks[@]}"; do
    if [[ " ${all[*]} " != *" $check "* ]]; then
        echo "check-release: $check is unknown; the checks are: ${all[*]}" >&2
        exit 2
    fi
done

STAGE_TIMES=$(mktemp)
export STAGE_TIMES
trap 'rm -f "$STAGE_TIMES"' EXIT

# CI repeats its seeds, so each of these checks takes new ones.
FIRST_SEED=${FIRST_SEED:-$(date +%s)}
seeds="check-release: the seeds begin at $FIRST_SEED. To repeat them: FIRST_SEED=$FIRST_SEED make check-release"
echo "$seeds"

status=0
for check in "${checks[@]}"; do
    # With debug programs, the seeds take much longer, and game days judge no speeds.
    scripts/timed.sh "$check" make "$check" PROFILE="${PROFILE:-measure}" SEEDS="${SEEDS:-$FIRST_SEED}" \
        SIM="${SIM:---seed $FIRST_SEED --seeds 1000 --minutes 1}" || status=1
done
echo "check-release: the checks, in minutes and seconds"
cat "$STAGE_TIMES"
echo "$seeds"
exit "$status"
