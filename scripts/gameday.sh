#!/usr/bin/env bash
# Runs game days: builds the programs, runs the experiments one after the other, and returns the
# worst verdict.
#
#   scripts/gameday.sh short                 two experiments with real processes, for CI
#   scripts/gameday.sh long [SEED...]        all shipped experiments, once for each seed
#   scripts/gameday.sh upgrades [COMMIT...]  only the upgrades and the old clients of `long`
#   scripts/gameday.sh libraries [NAME...]   three experiments with the workers of each library
#
# Without root, `long` leaves out the experiments that need it. It upgrades clusters from each of the
# releases below, whose programs it builds if they are not there, and uses their clients and workers with
# nodes of this version.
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
# Commits of which the newest format of stored data is 1 to 5.
releases=(5439346 d0f3bbda d8c687a2 42f0e566 ff1999f4)
if [[ ${1:-} == upgrades && $# -gt 1 ]]; then releases=("${@:2}"); fi
if [[ ${1:-} == long || ${1:-} == upgrades ]]; then
    # Built first: cargo compiles the workspace again after the build of another checkout.
    for release in "${releases[@]}"; do scripts/released.sh "$release" >/dev/null || exit 2; done
fi
scripts/cargo build --workspace --locked --bins --profile "$profile" || exit 2
chaos=${CARGO_TARGET_DIR:-target}/${profile/#dev/debug}/quorus-chaos
results=${RESULTS:-results}
worst=0
lines=()

day() { # day EXPERIMENT ARGUMENT...
    local code=0 verdicts=(valid VIOLATED)
    "$chaos" run "$@" --results "$results" || code=$?
    # A broken promise (code 1) is worse than an experiment that proved nothing (code 2).
    if ((code == 1)) || ((worst == 0)); then worst=$code; fi
    lines+=("$(printf '%-28s %s' "$1" "${verdicts[code]:-unknown}")")
}

upgrades() { # upgrades ARGUMENT...: upgrades a cluster from each release
    local release old
    for release in "${releases[@]}"; do
        old=$(scripts/released.sh "$release")/quorusd
        day rolling-upgrade --programs "1=$old,2=$old,3=$old" "$@"
        lines[-1]+=", from commit $release"
    done
}

old_clients() { # uses the command line and the worker of each release
    local release verdict
    for release in "${releases[@]}"; do
        verdict=valid
        scripts/old-client.sh "$release" || { verdict=VIOLATED && worst=1; }
        lines+=("$(printf '%-28s %s' old-client "$verdict"), from commit $release")
    done
}

old_regions() { # upgrades clusters in several regions from the last release
    local verdict=valid
    # Nodes of the first two formats have no labels.
    git merge-base --is-ancestor d8c687a2 "${releases[-1]}" || return 0
    scripts/old-regions.sh "${releases[-1]}" || { verdict=VIOLATED && worst=1; }
    lines+=("$(printf '%-28s %s' old-regions "$verdict"), from commit ${releases[-1]}")
}

case ${1:-short} in
short)
    day leader-kill --seed 1 --runs 80 --rate 5 --mix small
    day worker-kill --seed 2 --runs 60 --rate 5 --mix small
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
                upgrades --seed "$seed"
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
    old_clients
    old_regions
    for name in $left_out; do lines+=("$(printf '%-28s %s' "$name" "left out: it needs root")"); done
    ;;
upgrades)
    upgrades --seed 1
    old_clients
    old_regions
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
    echo "usage: scripts/gameday.sh short | long [SEED...] | upgrades [COMMIT...] | libraries [NAME...]" >&2
    exit 2
    ;;
esac

echo
printf '%s\n' "${lines[@]}"
exit "$worst"
