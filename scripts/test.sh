#!/usr/bin/env bash
# Runs the suites side by side, and installs what they need: python, typescript, go, conformance and sim. Then runs the
# tests of the workspace, with nextest if it can be had, else with cargo test.
#
#   scripts/test.sh            the tests of `make test`, and a game day
#   scripts/test.sh --rest     all others, for `make test-all`
#   scripts/test.sh --quick    of `make test`, only the tests of the workspace that start no cluster
#   scripts/test.sh NAME...    the tests of the workspace whose names contain a NAME, from both tiers. The name of
#                              a suite selects all of that suite, and SUITE:NAME its tests whose names contain NAME
#
# A test of the workspace belongs to the rest if it has the attribute `ignore`, unless `slice` below names it.
# A test is skipped if this machine lacks what it needs (scripts/needs.sh). The script says so at its start
# and at its end. With QUORUS_SKIP_NOTHING=1, that is a failure.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
export PATH=$PATH:$CARGO_TARGET_DIR/seaweedfs/bin:$CARGO_TARGET_DIR/vault/bin:$CARGO_TARGET_DIR/opa/bin:$CARGO_TARGET_DIR/opentofu/bin
# Tests compare snapshots, but never write them.
export INSTA_UPDATE=no

# These need other programs, and are part of `make test` all the same: one browser, one database, and stored templates.
slice=(
    a_failed_run_shows_its_graph_its_cause_and_the_end_of_its_log_without_scrolling
    postgres_keeps_values_and_transactions_and_names_its_failures
    an_open_run_executes_its_stored_copy
)
# `make test` does not compile these programs of tests.
rest_programs='binary(=loads) | package(=quorus-kube)'

suites=(python typescript go conformance sim)
selected=()
targets=()
case ${1:-} in
'')
    tier=first
    targets=(--lib --bin quorus-bench --bin quorus-demo)
    targets+=(--test={integration,vectors,process,cluster,databases,budget})
    ;;
--quick)
    tier=first suites=()
    targets=(--lib --bin quorus-bench --bin quorus-demo --test integration --test vectors)
    ;;
--rest) tier=rest ;;
*)
    tier='' suites=()
    for name in "$@"; do
        case ${name%%:*} in
        python | typescript | go | conformance) suites+=("$name") ;;
        *) selected+=("$name") ;;
        esac
    done
    ;;
esac
# The scripts of the suites read it.
export QUORUS_TIER=$tier
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}

scripts/setup.sh --tests

notes=()
failed_logs=
status=0
refused=
skip() { # skip WHAT NEED REMEDY
    notes+=("test: $1 skipped without $2; to run them: $3")
    # These data sets are no part of the project, and no script can install them.
    if [[ -n ${QUORUS_SKIP_NOTHING:-} && $2 != wfinstances && $2 != celspec ]]; then
        echo "test: $2 is missing, and no test may be skipped: $3" >&2
        refused=1
    fi
}
print_notes() { ((${#notes[@]} == 0)) || printf '%s\n' "${notes[@]}"; }

usable=()
export QUORUS_MISSING_LIBRARIES=
for pair in python:python typescript:node go:go conformance:python; do
    suite=${pair%:*} need=${pair#*:}
    # The conformance suite needs the libraries.
    [[ ${suites[*]%%:*} =~ $suite|conformance ]] || continue
    remedy=$(scripts/needs.sh remedy "$need")
    if [[ -z $remedy ]]; then
        usable+=("$suite")
        continue
    fi
    what="the tests of the suite $suite"
    [[ $suite == conformance ]] || what+=", and its conformance scenarios," QUORUS_MISSING_LIBRARIES+=" $suite"
    skip "$what" "$need" "$remedy"
    for index in "${!suites[@]}"; do
        [[ ${suites[index]%%:*} != "$suite" ]] || unset 'suites[index]'
    done
done

run_suite() { # run_suite SUITE [NAME]
    local sim=("$CARGO_TARGET_DIR/debug/quorus-chaos" sim --minutes 1)
    case $1:$tier in
    sim:first) scripts/timed.sh "test: sim" "${sim[@]}" --seeds 6 --jobs 1 ;;
    # Whether each feature has met a fault can be judged only of all seeds together.
    sim:rest) scripts/timed.sh "test: sim" "${sim[@]}" --seeds 30 --complete ;;
    *) scripts/timed.sh "test: $1" "scripts/$1.sh" test "${@:2}" ;;
    esac
}

# The suites often wait, so the command runs meanwhile. The tests of the workspace can't: some count on a leader that stays.
run_suites() { # run_suites [COMMAND...]
    local suite name logs index failed=0 pids=()
    ((${#suites[@]})) || return 0
    scripts/cargo build --workspace --locked --bin quorusd --bin quorus --bin quorus-chaos || return
    for suite in "${usable[@]}"; do
        "scripts/$suite.sh" install || return
    done
    logs=$(mktemp -d)
    echo "test: running ${suites[*]}"
    for index in "${!suites[@]}"; do
        IFS=: read -r suite name <<<"${suites[index]}"
        # Without a trap, a command in the background ignores Ctrl-C.
        (
            trap - INT
            run_suite "$suite" ${name:+"$name"}
        ) >"$logs/$index" 2>&1 &
        pids[index]=$!
    done
    "$@" || failed=1
    for index in "${!pids[@]}"; do
        name=passed
        wait "${pids[index]}" || name=FAILED failed=1
        cat "$logs/$index"
        notes+=("test: ${suites[index]} $name")
        [[ $name == passed ]] || failed_logs+=$(<"$logs/$index")$'\n'
    done
    rm -r "$logs"
    return "$failed"
}

if [[ -z $tier && ${#selected[@]} -eq 0 ]]; then
    [[ -z $refused ]] || exit 1
    print_notes
    # All that was asked for is skipped.
    ((${#suites[@]})) || exit 1
    run_suites || status=$?
    print_notes
    exit "$status"
fi

# Prints a line "REASON TEST" for each reason of each ignored test: `slow`, or a need. Fails if a test has no such reason.
reasons() {
    find . \( -name target -o -name .git -o -name node_modules \) -prune -o -name '*.rs' -exec awk '
        /^ *#\[ignore/ {
            if (!/"slow"\]$/ && !sub(/"needs /, "\"")) { print FILENAME ": an ignored test must be slow, or say what it needs" > "/dev/stderr"; exit 1 }
            gsub(/^[^"]*"|"\]$/, "")
            count = split($0, reasons, ", ")
        }
        count && match($0, /fn [a-z0-9_]+/) { for (; count; count--) print reasons[count], substr($0, RSTART + 3, RLENGTH - 3) }
    ' {} +
}

reasons=$(reasons)
for test in "${slice[@]}"; do
    grep -q " $test$" <<<"$reasons" || { echo "test: the slice names $test, which is no ignored test" >&2 && exit 1; }
done
of_slice=$(printf '%s\n' "${slice[@]}" | grep -wFf - <(echo "$reasons"))
of_rest=$(printf '%s\n' "${slice[@]}" | grep -vwFf - <(echo "$reasons"))

filters=(${selected[@]+"${selected[@]}"})
case $tier in
first)
    reasons=$of_slice
    while read -r _ test; do filters+=(--skip "$test"); done <<<"$of_rest"
    ;;
rest) reasons=$of_rest ;;
esac

needs=$(awk '$1 != "slow" { print $1 }' <<<"$reasons" | sort -u)
for need in $needs; do
    remedy=$(scripts/needs.sh remedy "$need")
    if [[ $need == oidc && -z $remedy ]]; then PATH=$(scripts/runtime.sh node); fi
    [[ -n $remedy ]] || continue
    count=0
    while read -r _ test; do
        filters+=(--skip "$test")
        count=$((count + 1))
    done < <(grep "^$need " <<<"$reasons")
    skip "$count" "$need" "$remedy"
done
[[ -z $refused ]] || exit 1
print_notes

cargo_options=(--workspace --locked ${targets[@]+"${targets[@]}"})
run_suites scripts/timed.sh "test: compiling" nice -n 19 scripts/cargo test "${cargo_options[@]}" --no-run || status=$?

if nextest=$(scripts/nextest.sh); then
    export PATH=$PATH:$nextest
    export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((3 * $(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)))}
    if [[ $tier == rest ]]; then
        # nextest can't run documentation tests, and `--doc` would ignore `doctest = false`. Only their names contain "(line".
        scripts/cargo test --workspace --locked -- '(line' | sed '/^running 0 tests$/d; /ok\. 0 passed/d; /^$/d' || status=$?
        cargo_options+=(--filterset "$rest_programs | test(/(^|::)($(cut -d' ' -f2 <<<"$of_rest" | paste -sd'|'))\$/)")
    fi
    scripts/timed.sh "test: rust" scripts/cargo nextest run "${cargo_options[@]}" --run-ignored all -- ${filters[@]+"${filters[@]}"} || status=$?
else
    notes+=("test: these tests ran without nextest, which is much faster; to get it: cargo install cargo-nextest --locked")
    scripts/cargo test "${cargo_options[@]}" --no-fail-fast -- --include-ignored ${filters[@]+"${filters[@]}"} || status=$?
fi

case ${1:-} in
'') scripts/timed.sh 'test: game day' scripts/gameday.sh short leader-kill || status=$? ;;
--rest) scripts/timed.sh 'test: game day' scripts/gameday.sh short worker-kill || status=$? ;;
esac
printf '%s' "$failed_logs"
print_notes
exit "$status"
