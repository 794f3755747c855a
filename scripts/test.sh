#!/usr/bin/env bash
# Runs four suites side by side, and installs what they need: python, typescript, go and conformance. Then runs the tests
# of the workspace, with nextest if it can be had, else with cargo test.
#
#   scripts/test.sh [--quick] [NAME...]
#
# --quick leaves out these suites, the programs whose tests start clusters, and the documentation tests.
# With names, only the tests of the workspace run whose names contain one of them. The name of a suite
# selects that suite, and SUITE:NAME its tests whose names contain NAME.
#
# A test is skipped if this machine lacks what it needs (scripts/needs.sh). The script says so at its start
# and at its end. With QUORUS_SKIP_NOTHING=1, that is a failure.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
export PATH=$PATH:$CARGO_TARGET_DIR/seaweedfs/bin:$CARGO_TARGET_DIR/vault/bin:$CARGO_TARGET_DIR/opa/bin:$CARGO_TARGET_DIR/opentofu/bin
# Tests compare snapshots, but never write them.
export INSTA_UPDATE=no
# Property tests try the same cases each time. Set another number to try others.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}

targets=()
quick=
if [[ ${1:-} == --quick ]]; then
    shift
    quick=1
    targets=(--lib --bin quorus-bench --bin quorus-demo --test integration --test surface --test vectors)
fi

suites=()
selected=()
for name in "$@"; do
    case ${name%%:*} in
    python | typescript | go | conformance) suites+=("$name") ;;
    *) selected+=("$name") ;;
    esac
done
[[ -n $quick || $# -gt 0 ]] || suites=(python typescript go conformance)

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

# A test with several cases counts once.
count_tests() { # count_tests SUITE
    local folders=("client/$1")
    [[ $1 == conformance ]] || folders+=(examples)
    case $1 in
    python | conformance) set -- 'test_*.py' '^ *(async )?def test_' ;;
    typescript) set -- '*.test.*' '^ *(test|it)\(' ;;
    go) set -- '*_test.go' '^func (Test|Example)' ;;
    esac
    grep -rhE --include="$1" --exclude-dir={node_modules,build} "$2" "${folders[@]}" | wc -l
}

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
    what="$(count_tests "$suite") of the suite $suite"
    [[ $suite == conformance ]] || what+=", and its conformance scenarios," QUORUS_MISSING_LIBRARIES+=" $suite"
    skip "$what" "$need" "$remedy"
    for index in "${!suites[@]}"; do
        [[ ${suites[index]%%:*} != "$suite" ]] || unset 'suites[index]'
    done
done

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
            exec "scripts/$suite.sh" test ${name:+"$name"}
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

if (($# && ${#selected[@]} == 0)); then
    [[ -z $refused ]] || exit 1
    print_notes
    # All that was asked for is skipped.
    ((${#suites[@]})) || exit 1
    run_suites || status=$?
    print_notes
    exit "$status"
fi

# Prints a line "NEED TEST" for each need of each test. Fails if a test is ignored without a need.
needs() {
    find . \( -name target -o -name .git -o -name node_modules \) -prune -o -name '*.rs' -exec awk '
        /^ *#\[ignore/ {
            if (!sub(/^ *#\[ignore = "needs /, "")) { print FILENAME ": an ignored test must say what it needs" > "/dev/stderr"; exit 1 }
            sub(/"\]$/, "")
            count = split($0, needs, ", ")
        }
        count && match($0, /fn [a-z0-9_]+/) { for (; count; count--) print needs[count], substr($0, RSTART + 3, RLENGTH - 3) }
    ' {} +
}

needs=$(needs)
filters=(${selected[@]+"${selected[@]}"})
names=$(cut -d' ' -f1 <<<"$needs" | sort -u)
for need in $names; do
    remedy=$(scripts/needs.sh remedy "$need")
    if [[ $need == oidc && -z $remedy ]]; then PATH=$(scripts/runtime.sh node); fi
    [[ -n $remedy ]] || continue
    count=0
    while read -r _ test; do
        filters+=(--skip "$test")
        count=$((count + 1))
    done < <(grep "^$need " <<<"$needs")
    skip "$count" "$need" "$remedy"
done
[[ -z $refused ]] || exit 1
print_notes

run_suites nice -n 19 scripts/cargo test --workspace --locked --no-run ${targets[@]+"${targets[@]}"} || status=$?
if nextest=$(scripts/nextest.sh); then
    export PATH=$PATH:$nextest
    export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((3 * $(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)))}
    # nextest can't run documentation tests, and `--doc` would ignore `doctest = false`. Only their names contain "(line".
    if [[ -z $quick && $# -eq 0 ]]; then
        scripts/cargo test --workspace --locked -- '(line' | sed '/^running 0 tests$/d; /ok\. 0 passed/d; /^$/d' || status=$?
    fi
    scripts/cargo nextest run --workspace --locked ${targets[@]+"${targets[@]}"} --run-ignored all -- ${filters[@]+"${filters[@]}"} || status=$?
else
    notes+=("test: these tests ran without nextest, which is much faster; to get it: cargo install cargo-nextest --locked")
    scripts/cargo test --workspace --locked ${targets[@]+"${targets[@]}"} --no-fail-fast -- --include-ignored ${filters[@]+"${filters[@]}"} || status=$?
fi
printf '%s' "$failed_logs"
print_notes
exit "$status"
