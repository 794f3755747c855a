#!/usr/bin/env bash
# Prints a PATH with a Java, a Node.js or a Python that the tests can use. If the machine has none, or an old one, it comes from
# conda-forge, which needs no root. If that is not possible, this script says what to install, and fails.
#
#   PATH=$(scripts/runtime.sh node)
set -euo pipefail

case ${1:-} in
java)
    program=javac package=openjdk=25 wanted='a JDK 25 or later'
    fits() { (($(javac --version | grep -oE '[0-9]+' | head -n 1) >= 25)); }
    ;;
node)
    program=npm package=nodejs=26 wanted='Node.js 26 or later with npm'
    fits() { command -v npm && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'; }
    ;;
python)
    program=python3 package=python=3.15 wanted='Python 3.15 or later with venv'
    fits() { python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))'; }
    ;;
*)
    echo "usage: scripts/runtime.sh java | node | python" >&2
    exit 2
    ;;
esac

if ! fits &>/dev/null; then
    # The virtual environments in this folder refer to their Python, so it must outlive a target folder.
    if folder=$(CARGO_TARGET_DIR=$HOME/.cache/quorus "$(dirname "${BASH_SOURCE[0]}")/conda.sh" "$1" "$program" "$package"); then
        PATH=$folder:$PATH
    fi
    if ! fits &>/dev/null; then
        echo "$1: install $wanted, or micromamba" >&2
        exit 1
    fi
fi
echo "$PATH"
