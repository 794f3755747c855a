#!/usr/bin/env bash
# `make dist`: builds the programs, and packs them into the folder dist.
#
#   PROFILE   cargo's profile; by default `dist`
#   PGO       0 builds the profile `dist` without profile-guided optimisation, in half the time
#   FORMS     some of `archive deb wheel image chart tools`; by default all. `tools` adds the package quorus-tools to the first three
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
profile=${PROFILE:-dist}
read -ra forms <<<"${FORMS:-}"

# A missing tool must not be found only after the long build.
needed=$(deploy/pack.sh --prepare "${forms[@]}")
# All programs come from one build, so the crates that they share are compiled once.
read -ra names <<<"$needed"
if [[ $profile == dist && ${PGO:-} != 0 ]]; then
    programs=$(scripts/pgo.sh "${names[@]}")
else
    scripts/cargo build --workspace --locked "${names[@]/#/--bin=}" --profile "$profile"
    [[ $profile != dev ]] || profile=debug
    programs=$CARGO_TARGET_DIR/$profile
fi
deploy/pack.sh "$programs" dist "${forms[@]}"
