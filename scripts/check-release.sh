#!/usr/bin/env bash
# Runs all checks that a release needs. After a failed check the others still run.
#
#   scripts/check-release.sh [CHECK...]     all by default
#
# It takes hours, so it can be stopped. The next call on the same commit leaves out the checks and game days that
# have passed. They are noted below ~/.cache/quorus/check-release, or below the folder that RELEASE_CHECKS names.
set -uo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

all=(verify test test-all mutants sim-{1..4} sim-recorded sim-layouts gameday test-libraries fuzz test-deploy)
seeds_each=250

checks=("$@")
((${#checks[@]})) || checks=("${all[@]}")
for check in "${checks[@]}"; do
    if [[ " ${all[*]} " != *" $check "* ]]; then
        echo "check-release: $check is unknown; the checks are: ${all[*]}" >&2
        exit 2
    fi
done
if [[ -n $(git status --porcelain) ]]; then
    echo "check-release: a release is a commit, but the checkout has changes. Commit or remove them." >&2
    exit 2
fi

commit=$(git rev-parse HEAD) || exit 2
PASSED=${RELEASE_CHECKS:-$HOME/.cache/quorus/check-release}/$commit
STAGE_TIMES=$(mktemp)
export PASSED STAGE_TIMES
trap 'rm -f "$STAGE_TIMES"' EXIT
mkdir -p "$PASSED" || exit 2

# CI repeats its seeds, so each commit gets new ones. They stay, so that a second call can't pass by luck.
[[ -s $PASSED/first-seed ]] || echo "${FIRST_SEED:-$(date +%s)}" >"$PASSED/first-seed"
first_seed=$(<"$PASSED/first-seed")
echo "check-release: the seeds begin at $first_seed. To repeat them on another commit, set FIRST_SEED."

# A check counts only if it is whole.
export QUORUS_SKIP_NOTHING=1
unset MAKEFLAGS ONLY ARGS SIM SEEDS PROFILE SECONDS_EACH INPUT

status=0
for check in "${checks[@]}"; do
    # With debug programs, the seeds take much longer, and game days judge no speeds.
    command=(make "$check" PROFILE=measure SEEDS="$first_seed")
    case $check in
    verify | test | test-all) command=(make "$check") ;;
    sim-[0-9])
        seed=$((first_seed + (${check#sim-} - 1) * seeds_each))
        command=(make sim PROFILE=measure SIM="--seed $seed --seeds $seeds_each --minutes 1")
        ;;
    esac
    scripts/once.sh "$check" scripts/timed.sh "$check" "${command[@]}" || status=1
done

echo "check-release: the checks of this call, in minutes and seconds"
cat "$STAGE_TIMES"
left=()
for check in "${all[@]}"; do [[ -f $PASSED/$check ]] || left+=("$check"); done
if ((${#left[@]})); then
    echo "check-release: still to pass on ${commit:0:8}: ${left[*]}"
else
    echo "check-release: all checks have passed on ${commit:0:8}"
fi
exit "$status"
