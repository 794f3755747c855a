#!/usr/bin/env bash
# Installs the Debian packages that are missing. Without root, it names them and fails.
#
#   deploy/apt.sh PACKAGE...
set -euo pipefail

missing=()
for package in "$@"; do
    [[ $(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null) == installed ]] || missing+=("$package")
done
((${#missing[@]})) || exit 0
if ((EUID != 0)) || ! command -v apt-get >/dev/null; then
    echo "deploy: packages of Debian are missing: sudo apt-get install ${missing[*]}" >&2
    exit 1
fi
echo "deploy: installing ${missing[*]}" >&2
apt-get update -qq || echo "deploy: the package lists could not be refreshed; trying with those that are there" >&2
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
