#!/usr/bin/env bash
# Upgrades clusters in several regions from the last release, and checks that each then survives the loss of a region.
#
# `make build` builds the nodes, and scripts/released.sh builds the programs of the release, once.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

old=$(scripts/released.sh)/quorusd
profile=${PROFILE:-dev}
PATH=${CARGO_TARGET_DIR:-$PWD/target}/${profile/#dev/debug}:$PATH
folder=$(mktemp -d)
stage=$folder/stage
trap '[[ ! -d $stage ]] || quorus-chaos cluster down --dir "$stage" >&2 || true; rm -rf "$folder"' EXIT

cat >"$folder/one.yaml" <<'END'
api_version: quorus/v1
kind: Workflow
metadata: {name: one}
spec:
  steps: [{id: only, task: {type: exec}, with: {command: "true"}}]
END

check() { # check NODES REGIONS LEADER_REGIONS SURVIVED LOST WORKLOAD_REGION
    local node programs=() deadline
    for node in $(seq "$1"); do programs+=("$node=$old"); done
    quorus-chaos cluster up --dir "$stage" --regions "$2" --workload-region "$6" --workers 1 --detach \
        --programs "$(IFS=, && echo "${programs[*]}")" >"$folder/up"
    QUORUS_ENDPOINTS=$(sed -n 's/^ *export QUORUS_ENDPOINTS=//p' "$folder/up")
    export QUORUS_ENDPOINTS
    quorus cluster set leader-regions "$3" >/dev/null
    quorus-chaos probe leaders-home --target "stage:$stage" --within 300s >/dev/null
    for node in $(seq "$1"); do
        quorus-chaos fault upgrade --target "stage:$stage" --node "$node" --for 180s --wait >/dev/null
    done
    deadline=$((SECONDS + 300))
    until quorus cluster status >"$folder/status" 2>&1 && grep -q "^Survives the loss of: *$4" "$folder/status"; do
        if ((SECONDS > deadline)); then
            echo "old-regions: $2 does not come to survive the loss of $4:" >&2
            cat "$folder/status" >&2
            return 1
        fi
        sleep 1
    done
    quorus-chaos fault region-lost --target "stage:$stage" --region "$5" --allow-majority --for 10m >/dev/null
    quorus apply --file "$folder/one.yaml" --yes >/dev/null
    # These runs are in different groups.
    for run in $(seq 12); do quorus start one --id "run-$run" --wait --quiet --timeout 60s >/dev/null; done
    quorus-chaos cluster down --dir "$stage" >/dev/null
    rm -rf "$stage"
    echo "old-regions: $2 works without $5"
}

check 5 eu=1,2,3:us=4:ap=5 eu,us,ap "ap, eu, us" eu us
check 4 eu=1,2:us=3,4 eu,us us us eu
