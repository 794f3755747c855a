#!/usr/bin/env bash
# Builds and checks the Go library in client/go.
#
#   scripts/go.sh install           finds or installs Go, and builds the program of the conformance suite
#   scripts/go.sh generate          generates the package quorusv1 from proto/
#   scripts/go.sh lint              gofmt, go vet and staticcheck, and whether go.mod and the generated code are current
#   scripts/go.sh test [NAME...]    the tests with the race detector, or those whose names contain a NAME
#   scripts/go.sh test-install      uses the library from a module outside of the checkout
#   scripts/go.sh program ARGS...   runs the program of the conformance suite
#
# Go is the one in PATH if that is 1.26 or later. Otherwise it comes from conda-forge.
# The tests find quorus and quorusd in $QUORUS_PROGRAMS.
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
library=$root/client/go
target=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
program=$target/go-conformance

[[ ${1:-} != program ]] || exec "$program" "${@:2}"

export QUORUS_PROGRAMS=${QUORUS_PROGRAMS:-$target/debug}
modules=("$library")
for manifest in "$root"/examples/*/go.mod; do
    [[ ! -f $manifest ]] || modules+=("$(dirname "$manifest")")
done

find_go() {
    local folder
    [[ $(go env GOVERSION 2>/dev/null) =~ ^go1\.([0-9]+) ]] && ((BASH_REMATCH[1] >= 26)) && return
    if ! folder=$("$root/scripts/conda.sh" go go 'go-nocgo=1.26'); then
        echo "go: the library needs Go 1.26 or later" >&2
        exit 1
    fi
    unset GOROOT
    export PATH=$folder:$PATH
}

generate() { # generate FOLDER
    go -C "$library/internal/tools" run . "$root/proto/proto" "$1"
}

case ${1:-} in
install)
    find_go
    CGO_ENABLED=0 go -C "$library" build -o "$program" ./internal/conformance
    ;;
generate)
    find_go
    rm -f "$library"/quorusv1/*.pb.go
    generate "$library/quorusv1"
    ;;
lint)
    find_go
    unformatted=$(gofmt -l "${modules[@]}")
    if [[ -n $unformatted ]]; then
        echo "go: run gofmt -w on: $unformatted" >&2
        exit 1
    fi
    staticcheck=$(go -C "$library/internal/tools" tool -n staticcheck)
    for module in "${modules[@]}" "$library/internal/tools"; do
        (cd "$module" && go mod tidy -diff && go vet -tags install ./... && "$staticcheck" -tags install ./...)
    done
    fresh=$(mktemp -d)
    trap 'rm -rf "$fresh"' EXIT
    generate "$fresh"
    if ! diff -rq --exclude=doc.go "$fresh" "$library/quorusv1" >&2; then
        echo "go: the generated code is outdated; run: scripts/go.sh generate" >&2
        exit 1
    fi
    ;;
test)
    find_go
    shift
    pattern=$(printf '%s\n' "$@" | sed 's/[][\\.*+?^(){}|$]/\\&/g' | paste -sd'|')
    status=0
    for module in "${modules[@]}"; do
        # The race detector needs cgo. Tests use programs that Go's cache does not know, so each run is a new one.
        CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 go -C "$module" test -race -vet=off -count=1 -v -run "$pattern" ./... |
            sed -E '/^(=== |PASS$|\? |testing: warning: no tests)/d' || status=1
    done
    exit "$status"
    ;;
test-install)
    find_go
    exec go -C "$library" test -count=1 -v -tags install ./e2e/install
    ;;
*)
    echo "usage: scripts/go.sh install | generate | lint | test [NAME...] | test-install | program ARGS..." >&2
    exit 2
    ;;
esac
