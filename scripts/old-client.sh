#!/usr/bin/env bash
# Checks that the command line and the worker of the last release work with an open cluster of this
# version: they apply a workflow, execute its command, wait for the run, and list it.
#
# `make build` builds the nodes, and scripts/released.sh builds the programs of the release, once.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

old=$(scripts/released.sh)/quorus
profile=${PROFILE:-dev}
chaos=${CARGO_TARGET_DIR:-target}/${profile/#dev/debug}/quorus-chaos
folder=$(mktemp -d)
trap '"$chaos" cluster down --dir "$folder/stage" >&2 || true; rm -rf "$folder"' EXIT

cat >"$folder/release.yaml" <<'END'
api_version: quorus/v1
kind: Workflow
metadata: {name: release}
spec:
  steps:
    - id: build
      task: {type: exec}
      with: {command: "echo building ${input.version}"}
    - id: settle
      needs: [build]
      wait: {for: 1s}
END

"$chaos" cluster up --dir "$folder/stage" --workers 1 --worker-command "$old worker exec" --detach >"$folder/up"
QUORUS_ENDPOINTS=$(sed -n 's/^ *export QUORUS_ENDPOINTS=//p' "$folder/up")
export QUORUS_ENDPOINTS

# With --wait, the exit code is 3 if the run fails.
"$old" start --file "$folder/release.yaml" --id from-before --input '{"version": "1.2.3"}' --wait --timeout 60s >"$folder/run"
"$old" runs list >"$folder/list"
if ! grep -q '^from-before .*succeeded' "$folder/list"; then
    echo "old-client: the run is not in the list of $old:" >&2
    cat "$folder/list" >&2
    exit 1
fi
echo "old-client: $old works with nodes of this version"
