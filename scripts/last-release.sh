#!/usr/bin/env bash
# Runs the library tests and the examples of the last release, unchanged, with today's libraries and debug programs.
#
#   scripts/last-release.sh [SUITE...]      of rust, python, typescript, go and examples; all by default
#
# The release is unpacked from git, and today's sources replace those of its libraries. Run this after `make test`: then
# the only Rust that it compiles is one program of tests. The tests find quorus and quorusd in $QUORUS_PROGRAMS.
#
# A failure means that a program of that release would break. Leave a test out only if it can't hold by its nature.
set -euo pipefail
unset CDPATH
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"

release=ff1999f4 # 0.4.0
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
export QUORUS_PROGRAMS=${QUORUS_PROGRAMS:-$CARGO_TARGET_DIR/debug}
# Go's cache knows a package by its folder, so this one is always the same.
old=$CARGO_TARGET_DIR/last-release

die() {
    echo "last-release: $*" >&2
    exit 1
}

left_out() { echo "last-release: left out: $1: $2"; } # left_out TEST REASON

todays() { # todays PATH...: replaces these files and folders of the release
    local path
    for path; do
        rm -rf "${old:?}/$path"
        cp -R "$path" "$old/$path"
    done
}

suite_rust() {
    local tests=$old/client/tests/integration crate file folder externs=()
    left_out "unit tests in Rust" "they are part of the library's sources"
    # Cargo would compile the library again for another folder. So rustc gets the files that cargo has built here.
    scripts/cargo build --workspace --locked --bins --message-format=json-render-diagnostics >"$old/built.json"
    for crate in quorus_client axum futures serde_json tempfile tokio tokio_stream tonic tonic_types; do
        file=$(grep -oE "[^\"]*/lib$crate(-[0-9a-f]+)?\.rlib" "$old/built.json" | tail -n 1) || die "cargo has not built $crate"
        externs+=(--extern "$crate=$file")
    done
    # Each crate has a folder of its own.
    while read -r folder; do
        externs+=(-L "dependency=$folder")
    done < <(grep -oE '[^"]*\.(rlib|rmeta|so)"' "$old/built.json" | sed 's|/[^/]*$||' | sort -u)
    # The fake node implements each method of its services, and those may have got more.
    todays client/tests/integration/fake.rs
    # The other modules test the command line, with its texts for people.
    printf 'mod %s;\n' client fake near worker >"$tests/library.rs"
    rustc --test --edition 2024 --cap-lints allow "${externs[@]}" -o "$old/library-tests" "$tests/library.rs"
    "$old/library-tests" --quiet
}

without_python_test() { # without_python_test TEST REASON
    left_out "$@"
    export PYTEST_ADDOPTS+=" --deselect tests/$1"
}

without_lines() { # without_lines FILE TEXT REASON: the other assertions of the test stay
    left_out "the lines of $1 with \"$2\"" "$3"
    grep -vF "$2" "$old/$1" >"$old/$1.new"
    mv "$old/$1.new" "$old/$1"
}

suite_python() {
    todays scripts/{python,runtime,conda}.sh client/python/{src,pyproject.toml,requirements-dev.txt}
    without_python_test test_package.py::test_the_version_is_that_of_the_programs "it expects the number of the release"
    without_python_test test_package.py::test_the_descriptors_are_those_of_the_api "it expects a copy of the release's API"
    without_python_test 'test_workflow.py::test_the_typed_fields_are_those_of_the_language[CompensationFields' \
        "it lists all kinds of compensations, and there are new ones"
    without_lines client/python/tests/test_play.py 'assert play(twice)' "two waits at once are no longer refused"
    "$old/scripts/python.sh" test
}

suite_typescript() {
    PATH=$(scripts/runtime.sh node)
    scripts/typescript.sh install
    todays client/typescript/{src,dist,package.json}
    without_lines client/typescript/test/play.test.js '/one wait at a time/' "two waits at once are no longer refused"
    local planted="the random functions show it if (entries are handed over|a step begins before|an entry is handed over)"
    left_out "$planted" "they replace lines of the release's source that today's does not have"
    # This test reads its number from Cargo.toml.
    left_out "the library has the version of Quorus" "it expects the number of the release, so it gets today's"
    todays Cargo.toml
    cd "$old/client/typescript"
    ln -s "$root/client/typescript/node_modules" .
    node_modules/.bin/tsc --project conformance
    node_modules/.bin/tsc --project test
    node --test --test-concurrency=2 --test-reporter=spec --test-skip-pattern="$planted" test/*.test.js build/examples/*.test.mjs
}

suite_go() {
    left_out "tests in client/go/internal" "no program can import these packages"
    todays scripts/{go,conda}.sh client/go
    # `go get` changes these files of a module that takes a newer library.
    todays examples/go-certificates/go.{mod,sum}
    find "$old/client/go" -name '*_test.go' -delete
    rm -r "$old/client/go/e2e"
    git archive "$release" client/go/e2e ':(glob)client/go/*_test.go' | tar -x -C "$old"
    "$old/scripts/go.sh" test
}

suite_examples() {
    cd "$old/examples"
    "$QUORUS_PROGRAMS/quorus" validate -f .
    "$QUORUS_PROGRAMS/quorus" test .
}

(($#)) || set -- rust python typescript go examples
for suite; do
    declare -F "suite_$suite" >/dev/null || die "there is no suite $suite; expected rust, python, typescript, go or examples"
done
git cat-file -e "$release^{commit}" 2>/dev/null ||
    die "this clone lacks the commit $release of the last release; get it with: git fetch --unshallow"
[[ -x $QUORUS_PROGRAMS/quorus && -x $QUORUS_PROGRAMS/quorusd ]] || die "$QUORUS_PROGRAMS lacks quorus or quorusd; run: make build"

mkdir -p "$CARGO_TARGET_DIR"
exec 8>"$old.lock"
! command -v flock >/dev/null || flock 8
rm -rf "$old"
mkdir "$old"
git archive "$release" | tar -x -C "$old"

failed=()
for suite; do
    echo "last-release: $suite of $release"
    begin=$SECONDS
    # In a condition, bash would ignore `set -e` inside of the suite.
    set +e
    (
        set -e
        "suite_$suite"
    ) 8>&-
    status=$?
    set -e
    ((status == 0)) || failed+=("$suite")
    echo "last-release: $suite took $((SECONDS - begin)) s"
done
((${#failed[@]} == 0)) || die "tests of $release fail with today's code: ${failed[*]}. Their files are in $old"
echo "last-release: passed: $*"
