#!/usr/bin/env bash
# Checks that the project may use the licence of every dependency. Uses cargo-deny if it can
# be had. Otherwise this script evaluates the licence expressions from cargo with the same list,
# which it reads from deny.toml.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

allowed=$(awk '/^allow = \[/ { list = 1; next } list && /^\]/ { exit } list' deny.toml | grep -o '"[^"]*"' | tr -d '"')

# Turns a licence expression into arithmetic, in which an allowed licence is 1 and any other is 0.
accepted() {
    local expression=$1 word arithmetic=""
    expression=${expression//\// OR }
    expression=${expression//(/ ( }
    expression=${expression//)/ ) }
    expression=${expression// WITH /_WITH_}
    for word in $expression; do
        case $word in
        OR) arithmetic+="||" ;;
        AND) arithmetic+="&&" ;;
        '(' | ')') arithmetic+=$word ;;
        *) if grep -qxF "${word//_WITH_/ WITH }" <<<"$allowed"; then arithmetic+=1; else arithmetic+=0; fi ;;
        esac
    done
    [[ -n $arithmetic ]] && ((arithmetic))
}

# Reads lines PACKAGE|LICENCE.
check() { # check WHAT
    local package licence bad=0 count=0
    while IFS='|' read -r package licence; do
        count=$((count + 1))
        if ! accepted "$licence"; then
            echo "  $package: licence '${licence:-none stated}' is not on the list in deny.toml" >&2
            bad=1
        fi
    done
    echo "  $count $1"
    ((count > 0 && bad == 0))
}

if scripts/go.sh find; then
    scripts/go.sh licences | check "Go modules checked"
else
    echo "  skipped: the Go modules, because there is no Go"
    [[ -z ${QUORUS_SKIP_NOTHING:-} ]] || exit 1
fi

if scripts/deny.sh --version >/dev/null; then
    # Advisories need the network and change from day to day, so `make advisories` checks them.
    exec scripts/deny.sh --log-level error check licenses bans sources
fi
[[ -z ${QUORUS_SKIP_NOTHING:-} ]] || exit 1

cargo tree --workspace --locked --edges normal,build,dev --prefix none --format '{p}|{l}' | sed 's/ (\*)$//; s/ (proc-macro)//' | grep . | sort -u |
    check "packages checked (without cargo-deny: licences only)"
