#!/usr/bin/env bash
# Runs the checks of `make test-deploy` with pytest, in a sandbox. Needs root.
#
#   deploy/tests/run.sh                        all checks
#   deploy/tests/run.sh -k compose             those whose names contain a word; all arguments go to pytest
#
# QUORUS_PROGRAMS    the folder with quorusd, quorus, quorus-kube, quorus-sql, quorus-chaos and quorus-bench; by default that of the profile `measure`
# QUORUS_PACKAGES    the folder with what deploy/pack.sh made of them; by default they are packed now
# QUORUS_SANDBOX     a sandbox to use and keep; by default a new one is made and removed
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

target=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
export QUORUS_PROGRAMS=${QUORUS_PROGRAMS:-$target/measure}

# A sandbox has no network, so all is installed before.
deploy/tests/install.sh
pytest=$(deploy/tools.sh deploy/tests/requirements.txt)/pytest
command -v weed >/dev/null || PATH=$PATH:$(scripts/seaweedfs.sh)
QUORUS_SYSTEMD_ROOT=$(deploy/image/base.sh ca-certificates,dbus,systemd)
QUORUS_IMAGE_TOOLS_ROOT=$(deploy/image/base.sh curl,imagemagick)
if [[ -z ${QUORUS_PACKAGES:-} ]]; then
    QUORUS_PACKAGES=$target/packages
    PATH=$PATH:$target/kubernetes/bin KUBECTL=$target/kubernetes/bin/kubectl deploy/pack.sh "$QUORUS_PROGRAMS" "$QUORUS_PACKAGES"
fi
export QUORUS_PACKAGES QUORUS_SYSTEMD_ROOT QUORUS_IMAGE_TOOLS_ROOT PYTHONDONTWRITEBYTECODE=1

cd deploy/tests
if [[ -z ${QUORUS_SANDBOX:-} ]]; then exec ./sandbox.sh run "$pytest" "$@"; fi
./sandbox.sh start
exec ./sandbox.sh exec "$pytest" "$@"
