#!/usr/bin/env bash
# Writes a golden backup: the programs of a release open golden data, and back it up.
#
#   scripts/golden-backup.sh PROGRAMS FORMAT
#
# PROGRAMS is a folder with a `quorusd` and a `quorus` that serve in FORMAT. The script reads
# node/tests/golden/format-FORMAT.tar.gz, and writes backup-FORMAT.tar.gz beside it. Needs jq.
set -euo pipefail
unset CDPATH

programs=$(cd "$1" && pwd)
format=$2
cd "$(dirname "${BASH_SOURCE[0]}")/../node/tests/golden"

port=${PORT:-27401}
work=$(mktemp -d)
cluster=
trap 'if [[ -n $cluster ]]; then kill "$cluster" && wait "$cluster"; fi; rm -rf "$work"' EXIT

export QUORUS_ENDPOINTS=127.0.0.1:$port QUORUS_GAME_DAY_CLOCK_FILE=$work/clock
# The lease of the worker that is gone stays open.
export QUORUS_LEASE=10m

quorus() { "$programs/quorus" --as ada --quiet "$@"; }
now_ms() { echo $(($(date +%s%3N) + $(cat "$work/clock"))); }

until_true() { # until_true WHAT COMMAND...
    local tries=0
    until "${@:2}" >/dev/null 2>&1; do
        if ((++tries > 300)); then
            echo "golden-backup: it never came true that $1" >&2
            exit 1
        fi
        sleep 0.2
    done
}
has_format() { quorus cluster status -o json | jq -e ".format.active == $format"; }
reaches() { # reaches TIME_MS
    local until
    until=$(quorus backup status -o json | jq -er .restorable_until) && (($(date -d "$until" +%s%3N) > $1))
}

mkdir "$work/data" "$work/backup"
tar --extract --file "format-$format.tar.gz" --directory "$work/data"
echo $(($(cat "$work/data/stopped_at_ms") - $(date +%s%3N))) >"$work/clock"
"$programs/quorusd" dev --nodes 3 --data "$work/data" --port "$port" --http-port $((port + 100)) --quiet >"$work/cluster.log" 2>&1 &
cluster=$!
until_true "the cluster serves" quorus runs list

quorus backup start --to "file://$work/backup" >/dev/null
until_true "all groups are copied" reaches "$(now_ms)"
# A restore finds these two only in the logs.
quorus runs annotate timer "after the copy" >/dev/null
quorus apply --yes -f - >/dev/null <<<'{api_version: quorus/v1, kind: Workflow, metadata: {name: after-the-copy}, spec: {steps: [{id: a, set: 1}]}}'
until_true "the logs are archived" reaches "$(now_ms)"
until_true "format $format is still active" has_format

kill "$cluster"
wait "$cluster"
cluster=
now_ms >"$work/stopped_at_ms"
tar --create --gzip --file "backup-$format.tar.gz" --directory "$work" --sort=name --owner=0 --group=0 --numeric-owner \
    --mtime=@0 backup stopped_at_ms
echo "golden-backup: backup-$format.tar.gz has $(stat --format %s "backup-$format.tar.gz") bytes" >&2
