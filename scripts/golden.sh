#!/usr/bin/env bash
# Writes golden data: the data folders of a small cluster with open runs, and the answers that its
# own command line gives about them.
#
#   scripts/golden.sh PROGRAMS FILE
#
# PROGRAMS is a folder with `quorusd`, `quorus` and `quorus-chaos` of one release. scripts/released.sh builds it and
# calls this script. FILE is the archive to write.
# The definitions of the runs are in node/tests/golden; its README describes the archive. Needs curl
# and jq.
set -euo pipefail
unset CDPATH

programs=$(cd "$1" && pwd)
file=$(realpath "$2")
cd "$(dirname "${BASH_SOURCE[0]}")/../node/tests/golden"

port=${PORT:-27401}
http_port=$((port + 100))
# The time at which the clocks of the cluster begin. Definitions contain times of this day.
began=2026-11-24T12:10:00Z

work=$(mktemp -d)
children=()
stop_all() {
    if ((${#children[@]})); then kill "${children[@]}" 2>/dev/null || true; fi
    rm -rf "$work"
}
trap stop_all EXIT

# The data records addresses and names, so they are set here, and don't come from this machine or
# its user.
export QUORUS_ENDPOINTS=127.0.0.1:$port,127.0.0.1:$((port + 1)),127.0.0.1:$((port + 2))
export QUORUS_GAME_DAY_CLOCK_FILE=$work/clock QUORUS_SECRET_TOKEN=not-a-secret
unset LATER

quorus() { "$programs/quorus" --as ada "$@"; }
quietly() { # Prints the output of the command only if it fails.
    if ! quorus --quiet "$@" >"$work/last" 2>&1; then
        echo "golden: quorus $* failed:" >&2
        cat "$work/last" >&2
        exit 1
    fi
}
now_ms() { echo $(($(date +%s%3N) + $(cat "$work/clock"))); }

until_true() { # until_true WHAT COMMAND...
    local what=$1 tries=0
    shift
    until "$@" >/dev/null 2>&1; do
        if ((++tries > 300)); then
            echo "golden: it never came true that $what" >&2
            quorus runs list --limit 100 >&2
            exit 1
        fi
        sleep 0.2
    done
}
run_is() { quorus runs get "$1" -o json | jq -e --arg wanted "$2" '.status == $wanted'; }
step_is() { quorus runs get "$1" -o json | jq -e --arg step "$2" --arg wanted "$3" '.steps[] | select(.step == $step and .status == $wanted)'; }
# has_event RUN TYPE [COUNT]
has_event() { quorus runs history "$1" -o json | jq -e --arg wanted "$2" --argjson count "${3:-1}" '[.events[] | select(.type == $wanted)] | length == $count'; }
has_fired() { quorus schedules firings "$1" -o json | jq -e '.firings[] | select(.status == "started")'; }
is_muted() { quorus schedules firings "$1" -o json | jq -e '.firings[] | select(.muted_by)'; }
cluster_is() { quorus cluster status -o json | jq -e "$1"; }
until_run() { until_true "run $1 is $2" run_is "$1" "$2"; }
until_step() { until_true "step $2 of run $1 is $3" step_is "$1" "$2" "$3"; }
start() { # start WORKFLOW RUN [ARGUMENT...]
    quietly start "$1" --id "$2" --request-id "start-$2" "${@:3}"
}

echo "golden: starts the cluster" >&2
echo $((($(date -d "$began" +%s) - $(date +%s)) * 1000)) >"$work/clock"
# Where a group can have several shards, one group still has two after the splits below.
shards=2
if [[ $("$programs/quorusd" serve --help) == *--groups* ]]; then shards=5; fi
"$programs/quorusd" dev --nodes 3 --data "$work/data" --port "$port" --http-port "$http_port" --quiet -- --shards "$shards" >"$work/cluster.log" 2>&1 &
cluster=$!
children+=("$cluster")
until_true "the cluster serves" quorus runs list
"$programs/quorus" worker exec --name worker-1 --concurrency 20 --shutdown-grace 1s >"$work/worker.log" 2>&1 &
worker=$!
children+=("$worker")
"$programs/quorus" stub serve -f stub.yaml --listen 127.0.0.1:0 >"$work/stub" 2>/dev/null &
children+=("$!")

echo "golden: defines and starts" >&2
quietly apply -f definitions --set golden --yes
format=$(quorus cluster status -o json | jq '.format.active // 1')
# An erasure leaves a row in each shard. It comes first, because it purges the logs.
if ((format >= 6)); then quietly cluster erase; fi
if ((format >= 4)); then quietly apply -f since-4.yaml --yes --reason "commit 4"; fi
quietly apply -n other -f definitions/workflows.yaml --yes

start hello "done" --input '{"word": "hi"}' --label color=green
start hello done-other -n other --input '{}'
start timer timer
start timer cancelled
start timer terminated
start payment signal
start payment paused
start release approval --as eve
start release rejected --as eve
start remote worker
start closed queue
start pooled pool
start parent child
start parent cancelled-parent
start repentant child-undone
start flaky retrying
start checkpointed checkpoint
start leased lease
start held held
start held skipped
start held compensated
start undone undone
start undoing undoing
start stuck stuck
start no-return no-return
start lifted lifted
start single-file slot-1 --input '{"service": "api"}'
until_run slot-1 running
start single-file slot-2 --input '{"service": "api"}'
start items items --input '{"hosts": ["a", "b", "c"]}'
start letters letters
start rounds rounds
start long long
start again again
start costly budget
start costly budget-raised
start late late
start too-late too-late
start versions first-version
start versions migrated
until_true "the stub serves" test -s "$work/stub"
start calls calls --input "{\"url\": \"$(cat "$work/stub")\"}"

if ((shards > 2)); then
    echo "golden: splits the group, with a fourth node that leaves again" >&2
    "$programs/quorusd" serve --data-dir "$work/fourth" --listen "127.0.0.1:$((port + 3))" --http-listen "127.0.0.1:$((http_port + 3))" \
        --join "127.0.0.1:$port" >"$work/fourth.log" 2>&1 &
    children+=("$!")
    until_true "the splits have ended" cluster_is '[.shards[] | select(.shard > 0 and .shard == .group and (.splitting | not))] | length == 4'
    quietly nodes remove 4
    until_true "the fourth node has left" cluster_is '.nodes | length == 3'
fi

echo "golden: acts" >&2
quietly runs cancel cancelled --reason "not needed"
quietly runs terminate terminated --reason "at once"
quietly runs signal signal remark --signal-id remark-1 --payload '"nobody reads this"'
quietly runs pause paused --reason "wait for ada"
quietly runs annotate timer "sleeps well"
until_step approval sign_off awaiting
quietly runs approve approval --role managers --reason "tested" --as bob
until_step rejected sign_off awaiting
quietly runs reject rejected --role managers --reason "too risky" --as bob
until_true "the child of run cancelled-parent has started" has_event cancelled-parent child_started
quietly runs cancel cancelled-parent --reason "not needed"
quietly queues pause closed --reason "maintenance"
quietly workers drain worker-0 --reason "is replaced"
quietly triggers pause refusing --reason "too many alerts"
quietly schedules pause resting --reason "holidays"
quietly workflows pause remote --reason "no remote work"
start remote parked
quietly schedules trigger one-by-one
until_true "the first firing has its run" has_fired one-by-one
quietly schedules trigger one-by-one
quietly schedules trigger one-by-one
post() { curl --silent --show-error --fail --json "$2" "http://127.0.0.1:$http_port/hooks/default/$1" >/dev/null; }
post orders '{"order": 1, "amount": 10}'
until_run held needs_attention
quietly runs retry held --reason "perhaps now"
until_true "run held failed again" has_event held attention_requested 2
until_run skipped needs_attention
quietly runs skip skipped rollout --reason "done by hand" --value '"by hand"'
until_run compensated needs_attention
quietly runs compensate compensated --reason "give up"
until_run "done" succeeded
quietly runs restart "done" --from shout --reason "louder"
until_true "run budget-raised has used up its budget" has_event budget-raised budget_exceeded
quietly runs resume budget-raised --raise-budget 5 --reason "it is worth it"
quietly apply -f second-version.yaml --yes
quietly runs migrate migrated --reason "second thoughts"
quietly runs signal rounds answer --payload '{"enough": false}'

echo "golden: waits until all is as it is to be" >&2
for run in "done" skipped budget-raised long letters calls; do until_run "$run" succeeded; done
for run in undone lifted rejected child-undone compensated; do until_run "$run" failed; done
for run in cancelled cancelled-parent; do until_run "$run" cancelled; done
for run in held stuck no-return; do until_run "$run" needs_attention; done
until_run terminated terminated
until_run undoing compensating
until_run parked queued
until_run slot-2 queued
until_step retrying try backing_off
until_step checkpoint copy backing_off
until_step again whole backing_off
until_step items 'hosts[1].scan' backing_off
until_step items 'hosts[2].scan' backing_off
until_step lease work leased
until_true "run pool has moved on" has_event pool pool_changed
until_true "run budget has used up its budget" has_event budget budget_exceeded
until_true "run rounds is in its second round" step_is rounds 'ask[1].answer' awaiting

if ((format >= 4)); then
    echo "golden: uses what format 4 has brought" >&2
    start named named --input "{\"url\": \"$(cat "$work/stub")\"}"
    start patient patient
    quietly start tried --id tried --dry-run
    start hello removed --input '{"word": "bye"}' --wait
    quietly runs purge removed --yes
    until_run patient failed
    child=$(quorus runs list --parent patient -o json | jq -r '.runs[0].run_id')
    quietly runs retry "$child"
    until_step "$child" rest waiting
    quietly runs retry patient
    until_true "run patient waits for its child again" has_event patient child_started 2
    until_step named 'hosts[0].rest' waiting
    until_step named 'hosts[1].rest' waiting
    until_true "run named is late" has_event named run_late
    quietly policies override read-only --run other --for 7d --reason "the fix"
    until_true "the missing run is muted" is_muted muted
    key=$(quorus --quiet auth keys create deployer --role starter --for 1h)
    quietly auth keys revoke "$key" --reason "left in a log"
fi

if ((format >= 5)); then
    echo "golden: uses what format 5 has brought" >&2
    quietly apply -f since-5.yaml --set five --prune --yes
    quietly cluster set rules strict --reason "several teams"
    start elder elder
    start large large --input "{\"text\": \"$(printf %02000d 0)\"}"
    quietly policies override no-undoing --run elder --for 7d --reason "of this run alone"
    quietly cluster set rules lenient --reason "the limits name no namespaces"
    until_true "the child of run elder has started" has_event elder child_started
    until_step raced "counts-rounds[1].counts-rest" waiting
    # A durable function that has recorded a step and a value, and waits.
    "$programs/quorus-chaos" conformance worker --queue functions >"$work/functions.log" 2>&1 &
    children+=($!)
    start function function
    until_step function main awaiting
    kill $!
fi

if ((format >= 6)); then
    echo "golden: uses what format 6 has brought" >&2
    quietly apply -f since-6.yaml --yes
    start unserved unserved
    start breaks breaks
    # A signal with a start is stored as a request.
    quietly runs signal noted note --start noted --signal-id note-1 --payload 1
    until_run noted succeeded
    start ordered ordered
    until_step ordered ask awaiting
    quietly runs approve ordered --role managers --input code=7 --as bob
    until_run breaks failed
    for number in {1..10}; do
        start learns "learns-$number"
        until_run "learns-$number" succeeded
    done
    # Workers get the time of a lease to come.
    is_at_risk() { sleep 0.2 && quorus runs why unserved | grep 'will probably fail'; }
    until_true "run unserved is at risk" is_at_risk
    start unknown unknown
    until_run unknown failed
    start learns learns-11
    until_run learns-11 succeeded
    start amended amended
    until_step amended page awaiting
    quietly runs skip amended check --reason "done by hand"
    until_true "run amended stays held" has_event amended attention_requested 2
    # A function in its second round, which waits for a child run or a signal.
    "$programs/quorus-chaos" conformance worker --queue rounds >"$work/rounds.log" 2>&1 &
    children+=($!)
    start endless endless
    until_step endless main awaiting
    until_true "the child of run endless has started" has_event endless child_started
    kill $!
    start once once
    until_step once pay leased
    start routed routed
    until_step routed work leased
    # This changes nothing, so its record has no events.
    quietly runs resume once
    QUORUS_REGION=far "$programs/quorus-chaos" conformance worker --queue far >"$work/far.log" 2>&1 &
    children+=($!)
    until_true "region far is drained" quorus regions drain far --reason "closed for good" --no-wait
    kill $!
fi

echo "golden: asks" >&2
mkdir "$work/said"
ask() { quorus "$@" -o json >"$work/said/$*.json"; }
if ((format >= 4)); then
    ask runs items named hosts
    ask workflows versions named
    ask schedules firings muted
    ask policies list
    ask auth list
    ask audit list --changes --since 36500d --object deployer
fi
if ((format >= 6)); then ask regions list; fi
if ((format >= 5)); then
    ask limits describe of-others
    ask runs list --filter search.origin
fi
runs=$(quorus runs list --limit 1000 -o json | jq -r '.runs[].run_id')
ask runs list --limit 1000
ask runs list --limit 1000 --status open
ask runs list --limit 1000 --workflow hello
ask runs list --limit 1000 --label color=green
ask runs list --limit 1000 -n other
ask runs list --count
for run in $runs; do
    ask runs get "$run"
    ask runs history "$run"
done
ask runs history done-other -n other
ask runs items items hosts
ask runs items letters hosts
ask runs logs undone
ask deadletters list
ask approvals list
ask concurrency list
ask workflows list
for workflow in $(quorus workflows list -o json | jq -r '.workflows[].workflow.metadata.name'); do
    ask workflows get "$workflow"
    ask workflows describe "$workflow"
done
ask workflows versions versions
ask workflows get versions --version 1
ask schedules list
for schedule in hourly once resting one-by-one; do
    ask schedules describe "$schedule"
    ask schedules firings "$schedule"
done
ask triggers list
for trigger in orders payments refusing; do ask triggers describe "$trigger"; done
ask limits list
for limit in single daily slow; do ask limits describe "$limit"; done
ask secrets list
ask queues describe closed

# Together the histories must contain every type of event.
known=$(grep -ho 'EVENT_TYPE_[A-Z_]*' ../../../proto/proto/quorus/v1/*.proto | sed 's/EVENT_TYPE_//' | grep -v UNSPECIFIED | tr '[:upper:]' '[:lower:]' | sort -u)
missing=$(comm -23 <(echo "$known") <(jq -r '.events[].type' "$work"/said/runs\ history*.json | sort -u))
if [[ -n $missing ]]; then
    echo "golden: no run has these events; make one that does, unless the release doesn't know them:" "$missing" >&2
fi

echo "golden: stops" >&2
kill "$cluster"
wait "$cluster"
now_ms >"$work/data/stopped_at_ms"
# The second signal stops the worker without waiting for the command that it executes.
kill "$worker"
sleep 0.2
kill "$worker" 2>/dev/null || true

# A node would compress its audit log only after many MiB.
if ((format >= 5)); then gzip --no-name "$work"/data/node-*/audit/*.jsonl; fi

# The archive leaves out the space that nodes keep in reserve, and what the database writes for people, because that contains paths
# of this machine.
mv "$work/said" "$work/data/said"
tar --create --gzip --file "$file" --directory "$work/data" --sort=name --owner=0 --group=0 --numeric-owner --mtime="$began" \
    --exclude='LOG*' --exclude='LOCK' --exclude='OPTIONS-*' --exclude=reserve node-1 node-2 node-3 said stopped_at_ms
echo "golden: $file has $(stat --format %s "$file") bytes" >&2
