#!/usr/bin/env bash
# Prints the path of a tar file with a minimal Debian and the given packages. No image registry is needed.
#
#   deploy/image/base.sh ca-certificates,git
#
# The file is kept for a week, so an image misses no security update that is older.
set -euo pipefail

# The programs need the libraries of the system that built them, or newer ones.
suite=${QUORUS_DEBIAN:-bookworm}
folder=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}/debian
file=$folder/$suite-${1//,/+}.tar

if [[ -z $(find "$file" -mtime -7 2>/dev/null) ]]; then
    echo "dist: installing Debian $suite with $1; this takes some minutes, once" >&2
    mkdir -p "$folder"
    # shellcheck disable=SC2016 # mmdebstrap gives the hook its root folder as $1.
    mmdebstrap --quiet --variant=minbase --format=tar --include="$1" \
        --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/man/*' \
        --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-include=/usr/share/doc/*/copyright' \
        --customize-hook='rm "$1/etc/hostname" "$1/etc/resolv.conf"' "$suite" "$file.part" >&2
    mv "$file.part" "$file"
fi
echo "$file"
