#!/usr/bin/env bash
# Checks and tests the Python library (client/python), and checks all other Python files.
#
#   scripts/python.sh install            installs the tools below ~/.cache/quorus. May run repeatedly
#   scripts/python.sh lint               ruff on all Python, and mypy --strict on all but tests
#   scripts/python.sh fix                formats the library, and repairs what ruff can
#   scripts/python.sh test [NAME...]     the tests whose names contain a NAME, with the programs in $QUORUS_PROGRAMS
#   scripts/python.sh descriptors        writes the library's descriptors again, after a change in proto/
#   scripts/python.sh program ARGS...    the library's conformance program
#
# Without the tools, `lint` is skipped. With QUORUS_SKIP_NOTHING=1, that is a failure.
set -euo pipefail
unset CDPATH
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
library=$root/client/python
examples=$root/examples/durable-functions/python

# The library is not installed there, so checkouts with the same requirements can share the folder.
folder=$HOME/.cache/quorus/python-$(cksum <"$library/requirements-dev.txt" | cut -d' ' -f1)
export PYTHONPATH=$library/src

install() {
    mkdir -p "$folder"
    exec 9>"$folder.lock"
    ! command -v flock >/dev/null || flock 9
    [[ ! -f $folder/installed ]] || return 0
    PATH=$("$root/scripts/runtime.sh" python)
    python3 -m venv --clear "$folder"
    local options=(--quiet --disable-pip-version-check --only-binary :all: --requirement "$library/requirements-dev.txt")
    # The tests install the library with these wheels, without a network.
    timeout 600 "$folder/bin/pip" download "${options[@]}" --dest "$folder/wheels"
    "$folder/bin/pip" install "${options[@]}" --no-index --find-links "$folder/wheels"
    touch "$folder/installed"
}

lint() {
    local status=0
    cd "$root"
    "$folder/bin/ruff" check --quiet --no-cache . || status=1
    "$folder/bin/ruff" format --quiet --no-cache --check "$library" "$examples" || status=1
    local mypy=("$folder/bin/mypy" --strict --no-error-summary --cache-dir "$folder/mypy") programs
    (cd "$library" && "${mypy[@]}") || status=1
    MYPYPATH=$library/src "${mypy[@]}" "$examples" || status=1
    shopt -s nullglob
    for programs in client/conformance deploy docs/site; do
        set -- "$programs"/*.py
        (($# == 0)) || "${mypy[@]}" "$@" || status=1
    done
    return "$status"
}

run_tests() {
    local name names='' marks='' status=0
    for name in "$@"; do
        # pytest reads the names as an expression, and no test has other characters in its name.
        [[ ! $name =~ ^[A-Za-z0-9_]+$ ]] || names+="${names:+ or }$name"
    done
    [[ $# -eq 0 || -n $names ]] || return 0
    export QUORUS_PROGRAMS=${QUORUS_PROGRAMS:-${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}/debug}
    case ${QUORUS_TIER:-} in
    first) marks='not slow' ;;
    rest) marks=slow ;;
    esac
    cd "$library"
    "$folder/bin/python" -m pytest --quiet -p quorus.pytest_plugin -p no:cacheprovider -k "$names" -m "$marks" || status=$?
    # 5 means that no test has such a name.
    [[ $# -gt 0 && $status -eq 5 ]] || return "$status"
}

command=${1:-}
shift || true
if [[ $command =~ ^(lint|program)$ && ! -f $folder/installed ]]; then
    echo "  skipped $command; to run it: scripts/python.sh install" >&2
    [[ $command == lint && -z ${QUORUS_SKIP_NOTHING:-} ]]
    exit
fi
case $command in
install) install ;;
lint) lint ;;
fix)
    (install)
    "$folder/bin/ruff" check --quiet --no-cache --fix-only "$library" "$examples"
    "$folder/bin/ruff" format --quiet --no-cache "$library" "$examples"
    ;;
test)
    (install)
    run_tests "$@"
    ;;
descriptors)
    (install)
    "$folder/bin/python" "$library/tools/descriptors.py"
    ;;
program) exec "$folder/bin/python" "$library/tools/conformance.py" "$@" ;;
*)
    echo "usage: scripts/python.sh install | lint | fix | test [NAME...] | descriptors | program ARGS..." >&2
    exit 2
    ;;
esac
