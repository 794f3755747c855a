#!/usr/bin/env bash
# Installs what sandbox.sh and the checks need: Debian packages as root, and Kubernetes from conda-forge. May run repeatedly.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

deploy/apt.sh aardvark-dns busybox-static catatonit containerd containernetworking-plugins curl docker.io docker-registry \
    iproute2 iptables lintian man-db mmdebstrap netavark openssl podman procps runc

folder=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}/kubernetes
if [[ ! -f $folder/installed ]]; then
    echo "deploy: installing Kubernetes, Helm and Compose"
    if ! command -v micromamba >/dev/null; then
        echo "deploy: micromamba is not installed, and Kubernetes comes through it" >&2
        exit 1
    fi
    # An interrupted installation may have left a part.
    rm -rf "$folder"
    timeout 900 micromamba create --yes --quiet --prefix "$folder" --override-channels --channel conda-forge \
        kubernetes-{server,node,client}=1.34 kubernetes-helm etcd coredns docker-compose docker-cli
    touch "$folder/installed"
fi
