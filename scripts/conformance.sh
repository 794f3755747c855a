#!/usr/bin/env bash
# Runs the conformance suite (client/conformance). It builds nothing: the programs of Quorus must be in
# QUORUS_PROGRAMS, by default the debug folder, and the libraries must be installed.
#
#   scripts/conformance.sh install             installs pytest below ~/.cache/quorus. May run repeatedly
#   scripts/conformance.sh test [NAME]         the scenarios, or those whose names contain NAME
#   scripts/conformance.sh pytest ARGUMENT...  the scenarios, with --long, --library and the options of pytest
#   scripts/conformance.sh last-release        the part of scripts/last-release.sh that reads the pages
#   scripts/conformance.sh bench [--help]      steps a second with the worker of each library, or the cost of waits
set -euo pipefail
unset CDPATH
suite=$(cd "$(dirname "${BASH_SOURCE[0]}")/../client/conformance" && pwd)

pytest=9.2.0
tools=$HOME/.cache/quorus/conformance-$pytest
export PYTHONDONTWRITEBYTECODE=1

install() {
    [[ ! -f $tools/installed ]] || return 0
    PATH=$("$(dirname "${BASH_SOURCE[0]}")/runtime.sh" python)
    python3 -m venv --clear "$tools"
    timeout 300 "$tools/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: "pytest==$pytest"
    touch "$tools/installed"
}

verb=${1:-}
shift || true
case $verb in
install) install ;;
test)
    install
    case ${QUORUS_TIER:-} in
    first) marks='not slow' ;;
    rest) marks=slow ;;
    *) marks='' ;;
    esac
    exec "$tools/bin/pytest" "$suite/scenarios" --quiet -k "${1:-}" -m "$marks"
    ;;
pytest)
    install
    exec "$tools/bin/pytest" "$suite/scenarios" "$@"
    ;;
last-release)
    install
    exec "$tools/bin/pytest" "$suite/last_release" --quiet "$@"
    ;;
bench) exec python3 "$suite/bench.py" "$@" ;;
*)
    echo "usage: scripts/conformance.sh install | test [NAME] | pytest ARGUMENT... | last-release | bench ARGUMENT..." >&2
    exit 2
    ;;
esac
