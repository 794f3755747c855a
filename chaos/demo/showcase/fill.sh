#!/bin/sh
# Fills a cluster with the runs that `make demo OPEN=1` shows. It needs `quorus` in PATH, a cluster
# that allows unverified approvals, and a worker: `quorus worker exec --concurrency 16 --files DIR`.
set -eu
cd "$(dirname "$0")"

# Starts a run: WORKFLOW ID INPUT [FLAGS]
begin() {
    workflow=$1 id=$2 input=$3
    shift 3
    quorus start "$workflow" --id "$id" --input "$input" --as ci "$@"
}

# Like `begin`, and waits until the run has ended. 3 is the exit code for a failed run.
complete_run() {
    begin "$@" --wait || [ $? = 3 ]
}

# Starts a release: VERSION ENVIRONMENT ERROR_RATE PACE
release() {
    begin release "release-$1" "{\"version\": \"$1\", \"environment\": \"$2\", \"error_rate\": $3, \"pace\": $4}" \
        --label "environment=$2"
}

# Waits until these runs have ended.
await() {
    for run; do quorus runs wait "$run" || [ $? = 3 ]; done
}

# Waits until a list has a run: approvals|deadletters RUN
await_in() {
    while :; do
        list=$(quorus "$1" list --quiet)
        case $list in *"$2"*) return ;; esac
        sleep 0.5
    done
}

releases() {
    for patch in 0 1 2; do release "2.11.$patch" staging 0.2 "0.$((patch + 1))"; done
    release 2.11.3 staging 2.6 0.2
    await release-2.11.0 release-2.11.1 release-2.11.2 release-2.11.3
    quorus apply -f release.yaml --reason "scan the image, and begin with a smaller canary" --as ci
    for patch in 0 1 2 3 4 5 6 7 8; do release "2.12.$patch" staging "0.$patch" "0.$((patch * 7 % 4 + 2))"; done
    for patch in 0 1 2 3 4 5 6 7 8; do await "release-2.12.$patch"; done
    release 2.13.0 production 0.1 0.3
    release 2.13.1 production 0.9 0.2
    release 2.14.0-rc1 production 0.2 0.2
    await_in approvals release-2.13.0
    quorus runs approve release-2.13.0 --role release_managers --reason "the canary looks good" --as release-manager
    await_in approvals release-2.13.1
    quorus runs reject release-2.13.1 --role release_managers --reason "0.9% is too near to the limit" --as release-manager
    await release-2.13.0 release-2.13.1 release-2.14.0-rc1
    release 2.14.0 production 7.4 0.3
    release 2.14.1 production 0.1 0.3
    await release-2.14.0
    await_in approvals release-2.14.1
}

certificates() {
    for name in www api mail docs status; do complete_run renew-certificate "renew-$name" "{\"domain\": \"$name.example.org\"}"; done
    begin renew-certificate renew-shop '{"domain": "shop.example.org", "outage": true}'
    await_in deadletters renew-shop
    quorus runs retry renew-shop --reason "the authority is back" --as on-call
    await renew-shop
    begin renew-certificate renew-pay '{"domain": "pay.example.org", "outage": true}'
    await_in deadletters renew-pay
}

tenants() {
    for tenant in north south east; do begin onboard-tenant "onboard-$tenant" "{\"tenant\": \"$tenant\"}"; done
    quorus runs cancel onboard-south --reason "the contract was withdrawn" --as sales
    quorus runs signal onboard-north signed --payload '{"plan": "business"}' --as sales
    await onboard-north
}

syncs() {
    for number in $(seq 22); do
        complete_run sync-orders "sync-$number" "{\"rows\": $((number * 3701 % 9900))}"
    done
}

# The first version of the release has no scan, and a larger canary.
sed -e '/- id: scan/,/files: {in/d' -e 's/\[test, scan\]/[test]/' -e 's/, findings: .*/}/' -e 's/"5% of/"10% of/' release.yaml |
    quorus apply -f - --reason "the first version" --as ci
quorus apply -f certificates.yaml -f data.yaml -f patch-hosts.yaml -f rules.yaml -f tenants.yaml --as ci

releases &
jobs=$!
syncs &
jobs="$jobs $!"
begin train-model train-fraud '{}'
complete_run patch-hosts patch-staging '{"hosts": 12}' --label ticket=OPS-311
certificates
tenants
complete_run patch-hosts patch-fleet '{"hosts": 200}'
for job in $jobs; do wait "$job"; done
