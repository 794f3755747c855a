#!/usr/bin/env bash
# Runs game days: builds the programs, runs the experiments one after the other, and returns the
# worst verdict.
#
#   scripts/gameday.sh short [NAME...]       leader-kill and worker-kill, or one of them, with few runs
#   scripts/gameday.sh long [SEED...]        all shipped experiments, once for each seed
#   scripts/gameday.sh upgrades              only the part of `long` that needs the last release
#   scripts/gameday.sh libraries [NAME...]   three experiments with the workers of each library
#
# Without root, `long` leaves out the experiments that need it. It builds the programs of the last release if they are
# not there, upgrades clusters from them, and uses their client and worker with nodes of this version.
#
# With PROFILE=measure, release or dist, the programs are optimised, and the experiments judge speeds, too.
#
# Exit code 0: all experiments are valid. 1: an experiment showed a broken promise. 2: an experiment
# proved nothing.
set -uo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 2

profile=${PROFILE:-dev}
export PROFILE=$profile
if [[ ${1:-} == long || ${1:-} == upgrades ]]; then
    # Built first: cargo compiles the workspace again after the build of another checkout.
    old=$(scripts/released.sh) || exit 2
fi
programs=(--bin quorusd --bin quorus --bin quorus-chaos)
[[ ${1:-short} == short ]] || programs+=(--bin quorus-bench)
scripts/cargo build --workspace --locked "${programs[@]}" --profile "$profile" || exit 2
chaos=${CARGO_TARGET_DIR:-target}/${profile/#dev/debug}/quorus-chaos
results=${RESULTS:-results}
worst=0
lines=()

judge() { # judge NAME COMMAND...
    local code=0 verdicts=(valid VIOLATED)
    scripts/once.sh "$1-$(cksum <<<"$profile ${*:2}" | cut -d ' ' -f 1)" "${@:2}" || code=$?
    # A broken promise (code 1) is worse than an experiment that proved nothing (code 2).
    if ((code == 1)) || ((worst == 0)); then worst=$code; fi
    lines+=("$(printf '%-28s %s' "$1" "${verdicts[code]:-unknown}")")
}

day() { judge "$1" "$chaos" run "$@" --results "$results"; } # day EXPERIMENT ARGUMENT...

upgrade() { # upgrade ARGUMENT...
    day rolling-upgrade --programs "1=$old/quorusd,2=$old/quorusd,3=$old/quorusd" "$@"
}

with_last_release() {
    upgrade --seed 2 --worker-command "$old/quorus-chaos worker"
    lines[-1]+=", with the workers of the last release"
    judge old-client scripts/old-client.sh
    judge old-regions scripts/old-regions.sh
}

case ${1:-short} in
short)
    names=${*:2}
    [[ ${names:-leader-kill} != *leader-kill* ]] || day leader-kill --seed 1 --runs 80 --rate 5 --mix small
    [[ ${names:-worker-kill} != *worker-kill* ]] || day worker-kill --seed 2 --runs 60 --rate 5 --mix small
    ((${#lines[@]})) || exit 2
    ;;
long)
    shift
    seeds=("$@")
    ((${#seeds[@]})) || seeds=(1 2 3)
    left_out=
    ((EUID == 0)) || left_out=$("$chaos" list --names --tag root)
    for seed in "${seeds[@]}"; do
        while IFS= read -r name; do
            if [[ $name == rolling-upgrade ]]; then
                upgrade --seed "$seed"
            elif [[ $name == large-copy && $profile == dev ]]; then
                # Debug builds can't start a thousand runs a second.
                day "$name" --seed "$seed" --var starts=20
            elif [[ $name == midnight && $profile == dev ]]; then
                day "$name" --seed "$seed" --var due=20000
            elif [[ $name == backup-under-load && $profile == dev ]]; then
                # Speeds are judged only in optimised builds, so a short load is enough.
                day "$name" --seed "$seed" --var runs=200
            elif ! grep -qxF "$name" <<<"$left_out"; then
                day "$name" --seed "$seed"
            fi
        done < <("$chaos" list --names)
    done
    with_last_release
    for name in $left_out; do lines+=("$(printf '%-28s %s' "$name" "left out: it needs root")"); done
    ;;
upgrades)
    upgrade --seed 1
    with_last_release
    ;;
libraries)
    shift
    libraries=("$@")
    ((${#libraries[@]})) || libraries=(rust python typescript go)
    for library in "${libraries[@]}"; do
        program="quorus-chaos conformance"
        if [[ $library != rust ]]; then
            "scripts/$library.sh" install || exit 2
            program="scripts/$library.sh program"
        fi
        for name in leader-kill worker-cut-off worker-paused-beyond-lease; do
            day "$name" --worker-command "$program worker"
            lines[-1]+=", with $library"
        done
    done
    ;;
*)
    echo "usage: scripts/gameday.sh short [NAME...] | long [SEED...] | upgrades | libraries [NAME...]" >&2
    exit 2
    ;;
esac

echo
printf '%s\n' "${lines[@]}"
exit "$worst"
