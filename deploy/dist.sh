#!/usr/bin/env bash
# `make dist`: builds `quorusd` and `quorus`, and packs them into the folder dist.
#
#   PROFILE   cargo's profile; by default `dist`
#   FORMS     some of `archive deb wheel image chart`; by default all
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
profile=${PROFILE:-dist}
read -ra forms <<<"${FORMS:-}"

# A missing tool must not be found only after the long build.
deploy/pack.sh --prepare "${forms[@]}"
scripts/cargo build --workspace --locked --bin quorusd --bin quorus --profile "$profile"
[[ $profile != dev ]] || profile=debug
deploy/pack.sh "$CARGO_TARGET_DIR/$profile" dist "${forms[@]}"
