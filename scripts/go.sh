#!/usr/bin/env bash
# Builds and checks the Go library in client/go.
#
#   scripts/go.sh find              finds or installs Go, or fails
#   scripts/go.sh install           also builds the program of the conformance suite
#   scripts/go.sh generate          generates the package quorusv1 from proto/
#   scripts/go.sh lint              gofmt and go vet, and whether go.mod and the generated code are current
#   scripts/go.sh staticcheck       the linter of that name
#   scripts/go.sh licences          prints MODULE|LICENCE for each module that the library is compiled with
#   scripts/go.sh test [NAME...]    the tests with the race detector, or those whose names contain a NAME
#   scripts/go.sh test-install      uses the library from a module outside of the checkout
#   scripts/go.sh program ARGS...   runs the program of the conformance suite
#
# Go is the one in PATH if that is 1.27 or later. Otherwise it comes from conda-forge.
# The tests find quorus and quorusd in $QUORUS_PROGRAMS.
set -euo pipefail
unset CDPATH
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
    [[ $(go env GOVERSION 2>/dev/null) =~ ^go1\.([0-9]+) ]] && ((BASH_REMATCH[1] >= 27)) && return
    if ! folder=$("$root/scripts/conda.sh" go go go-nocgo); then
        echo "go: the library needs Go 1.27 or later" >&2
        exit 1
    fi
    unset GOROOT
    # If that Go is older than go.mod demands, it fetches the right one.
    export GOTOOLCHAIN=auto PATH=$folder:$PATH CC=${CC:-cc}
}

generate() { # generate FOLDER
    go -C "$library/internal/tools" run . "$root/proto/proto" "$1"
}

case ${1:-} in
find) find_go ;;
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
    if ! (find_go); then
        echo "  skipped: there is no Go"
        [[ -z ${QUORUS_SKIP_NOTHING:-} ]] || exit 1
        exit 0
    fi
    find_go
    unformatted=$(gofmt -l "${modules[@]}")
    if [[ -n $unformatted ]]; then
        echo "go: run gofmt -w on: $unformatted" >&2
        exit 1
    fi
    for module in "${modules[@]}" "$library/internal/tools"; do
        (cd "$module" && go mod tidy -diff && go vet -tags install ./...)
    done
    fresh=$(mktemp -d)
    trap 'rm -rf "$fresh"' EXIT
    generate "$fresh"
    if ! diff -rq --exclude=doc.go "$fresh" "$library/quorusv1" >&2; then
        echo "go: the generated code is outdated; run: scripts/go.sh generate" >&2
        exit 1
    fi
    ;;
staticcheck)
    find_go
    staticcheck=$(go -C "$library/internal/tools" tool -n staticcheck)
    for module in "${modules[@]}" "$library/internal/tools"; do
        (cd "$module" && "$staticcheck" -tags install ./...)
    done
    ;;
licences)
    find_go
    go -C "$library" list -deps -test -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Dir}}{{end}}{{end}}' ./... | sort -u |
        while read -r module folder; do
            # Modules don't declare their licence, so a sentence of its text stands for it.
            case $(cat "$folder"/LICEN[CS]E* | tr -s '[:space:]' ' ') in
            *"GNU "* | *"Mozilla Public"*) echo "$module|" ;;
            *"Apache License"*"Version 2.0"*) echo "$module|Apache-2.0" ;;
            *"Permission is hereby granted, free of charge"*) echo "$module|MIT" ;;
            *"Redistribution and use in source and binary forms"*"Neither the name"*) echo "$module|BSD-3-Clause" ;;
            *) echo "$module|" ;;
            esac
        done
    ;;
test)
    find_go
    shift
    pattern=$(printf '%s\n' "$@" | sed 's/[][\\.*+?^(){}|$]/\\&/g' | paste -sd'|')
    slow='^TestTheSamplesOfTheManualRun$'
    # The race detector needs cgo, and compiles all packages once more. So `make test` leaves it to `make test-all`.
    cgo=1 options=(-race)
    if [[ ${QUORUS_TIER:-} == first ]]; then cgo=0 options=(-skip "$slow"); fi
    status=0
    for module in "${modules[@]}"; do
        # Tests use programs that Go's cache does not know, so each run is a new one.
        CGO_ENABLED=$cgo GORACE=atexit_sleep_ms=0 go -C "$module" test "${options[@]}" -vet=off -count=1 -v -run "$pattern" ./... |
            sed -E '/^(=== | +--- PASS|PASS$|\? |testing: warning: no tests)|no tests to run]$/d' || status=1
    done
    exit "$status"
    ;;
test-install)
    find_go
    exec go -C "$library" test -count=1 -v -tags install ./e2e/install
    ;;
*)
    echo "usage: scripts/go.sh find | install | generate | lint | staticcheck | licences | test [NAME...] | test-install | program ARGS..." >&2
    exit 2
    ;;
esac
