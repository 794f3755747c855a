#!/usr/bin/env bash
# Prints the folder with `weed`, the program of SeaweedFS. SeaweedFS is a storage with an S3 API. The test of backups
# to S3 finds `weed` there or in PATH. micromamba installs it from conda-forge into the target folder, once. Without
# micromamba, this script fails.
set -euo pipefail

folder=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}/seaweedfs
if [[ ! -x $folder/bin/weed ]]; then
    if ! command -v micromamba >/dev/null; then
        echo "seaweedfs: micromamba is not installed, and SeaweedFS comes through it" >&2
        exit 1
    fi
    # An interrupted installation may have left a part.
    rm -rf "$folder"
    timeout 300 micromamba create --yes --quiet --prefix "$folder" --override-channels --channel conda-forge 'seaweedfs>=4' >&2
fi
echo "$folder/bin"
