#!/usr/bin/env bash
# Runs the samples of the last release's manual and its examples, unchanged, with today's libraries and debug programs.
#
#   scripts/last-release.sh [SUITE...]      of pages, python, typescript and go; all by default
#
# The release is unpacked from git, and today's sources replace those of its libraries. Its own tests then run its samples.
# They find quorus and quorusd in $QUORUS_PROGRAMS.
#
# A failure means that a program which follows that manual would break. If users gain from that, the changelog gets the
# upgrade step, and client/conformance/last_release/test_pages.py names what was removed.
set -euo pipefail
unset CDPATH
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$root"

release=$(scripts/released.sh last)
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
export QUORUS_PROGRAMS=${QUORUS_PROGRAMS:-$CARGO_TARGET_DIR/debug}
# Go's cache knows a package by its folder, so this one is always the same.
old=$CARGO_TARGET_DIR/last-release

die() {
    echo "last-release: $*" >&2
    exit 1
}

todays() { # todays PATH...: replaces these files and folders of the release
    local path
    for path; do
        rm -rf "${old:?}/$path"
        cp -R "$path" "$old/$path"
    done
}

suite_pages() { QUORUS_LAST_RELEASE=$old scripts/conformance.sh last-release; }

suite_python() {
    todays scripts/{python,runtime,conda}.sh client/python/{src,pyproject.toml,requirements-dev.txt}
    "$old/scripts/python.sh" test test_first_steps samples of_the_manual fixtures_come test_examples
}

suite_typescript() {
    PATH=$(scripts/runtime.sh node)
    scripts/typescript.sh install
    todays client/typescript/{src,dist,package.json}
    cd "$old/client/typescript"
    ln -s "$root/client/typescript/node_modules" .
    node_modules/.bin/tsc --project test
    node --test --test-reporter=spec test/manual.test.js build/examples/*.test.mjs
}

suite_go() {
    # `go get` changes the last two files of a module that takes a newer library.
    todays scripts/{go,conda}.sh client/go examples/go-certificates/go.{mod,sum}
    find "$old/client/go" -name '*_test.go' -delete
    rm -r "$old/client/go/e2e"
    git archive "$release" client/go/e2e/manual ':(glob)client/go/example*_test.go' | tar -x -C "$old"
    "$old/scripts/go.sh" test
}

(($#)) || set -- pages python typescript go
for suite; do
    declare -F "suite_$suite" >/dev/null || die "there is no suite $suite; expected pages, python, typescript or go"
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
((${#failed[@]} == 0)) || die "samples of $release fail with today's code: ${failed[*]}. Their files are in $old"
echo "last-release: passed: $*"
