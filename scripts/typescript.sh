#!/usr/bin/env bash
# Builds and checks the TypeScript library in client/typescript.
#
#   scripts/typescript.sh install           installs its tools, generates code from proto/, and compiles. Does only what is outdated
#   scripts/typescript.sh lint              oxlint and prettier on all files, and tsc in strict mode on the source
#   scripts/typescript.sh test [NAME...]    the tests, or those whose names contain a NAME
#   scripts/typescript.sh test-install      installs the library from a git URL, and runs the samples of the manual with it
#   scripts/typescript.sh program ARGS...   runs the program of the conformance suite
#
# The tests find quorus and quorusd in $QUORUS_PROGRAMS.
set -euo pipefail
unset CDPATH
library=$(cd "$(dirname "${BASH_SOURCE[0]}")/../client/typescript" && pwd)
examples=../../examples/durable-functions/typescript
PATH=$("$library/../../scripts/runtime.sh" node)

[[ ${1:-} != program ]] || exec node "$library/build/program.js" "${@:2}"

cd "$library"
export PATH=$library/node_modules/.bin:$PATH
export QUORUS_PROGRAMS=${QUORUS_PROGRAMS:-${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}/debug}

# Runs a command unless RESULT exists, and was made from the same files.
make_from() { # make_from RESULT COMMAND PATH...
    local result=$1 command=$2 stamp=node_modules/.made-$2 sum
    shift 2
    sum=$(find "$@" -type f -exec cksum {} + | sort | cksum)
    [[ -e $result && -f $stamp && $(<"$stamp") == "$sum" ]] && return
    rm -f "$stamp"
    "$command"
    echo "$sum" >"$stamp"
}

tools() { npm ci --ignore-scripts --prefer-offline --no-audit --no-fund --loglevel=error; }
generate() { buf generate; }
compile() { rm -rf dist build && tsc && tsc --project conformance && tsc --project test; }

install() {
    make_from node_modules tools package-lock.json
    make_from src/gen generate buf.gen.yaml ../../proto/proto/quorus/v1
    make_from build compile tsconfig.json src conformance test/tsconfig.json "$examples"
}

case ${1:-} in
install) install ;;
lint)
    # Compiling checks the types.
    install
    oxlint --deny-warnings
    prettier --check --log-level warn .
    (cd "$examples" && oxlint --deny-warnings --config "$library/.oxlintrc.json" && prettier --check --log-level warn --print-width 120 .)
    # The scripts of the web console are checked with the same tools. Their types are in comments.
    cd ../../node/console
    tsc
    oxlint --deny-warnings --config "$library/.oxlintrc.json" --allow import/no-unassigned-import src/assets/scripts
    prettier --check --log-level warn --print-width 120 src/assets/scripts
    ;;
test)
    install
    shift
    slow=(test/{deploy,manual,property}.test.js)
    files=(test/*.test.js build/examples/*.test.mjs)
    case ${QUORUS_TIER:-} in
    first) mapfile -t files < <(printf '%s\n' "${files[@]}" | grep -vxFf <(printf '%s\n' "${slow[@]}")) ;;
    rest) files=("${slow[@]}") ;;
    esac
    patterns=()
    if (($#)); then
        # Files without such a test would start their clusters for nothing.
        mapfile -t files < <(printf '%s\n' "$@" | grep -lFf - "${files[@]}")
        ((${#files[@]})) || exit 0
        mapfile -t patterns < <(printf '%s\n' "$@" | sed 's/[][\\.*+?^(){}|$/]/\\&/g; s/^/--test-name-pattern=/')
    fi
    exec node --test --test-concurrency=1 --test-reporter=spec ${patterns[@]+"${patterns[@]}"} "${files[@]}"
    ;;
test-install)
    install
    exec node --test --test-reporter=spec test/install.js
    ;;
*)
    echo "usage: scripts/typescript.sh install | lint | test [NAME...] | test-install | program ARGS..." >&2
    exit 2
    ;;
esac
