#!/usr/bin/env bash
# Builds the programs of a released commit, to test whether the current programs can read their data
# and talk to them. `quorus-chaos run rolling-upgrade` begins with them.
#
#   scripts/released.sh [COMMIT]              prints the folder with quorusd, quorus and quorus-chaos
#   scripts/released.sh last                  prints the commit of the last release
#   scripts/released.sh golden FORMAT COMMIT  builds them, and lets them write the golden data:
#                                             node/tests/golden/format-FORMAT.tar.gz
#
# COMMIT is the last release by default. The programs are built once and stay in the target folder,
# where each commit has a folder of its own. They are optimised, unless PROFILE is `dev`.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

last_release=469bec78 # 0.5.0
target=${CARGO_TARGET_DIR:-$PWD/target}
programs=(quorusd quorus quorus-chaos)
profile=release suffix=
if [[ ${PROFILE:-} == dev ]]; then profile=dev suffix=-debug; fi

build() { # build COMMIT: prints the folder
    local commit folder source
    commit=$(git rev-parse --verify --short=12 "$1^{commit}")
    folder=$target/released/$commit$suffix
    source=$folder/source
    if [[ ! -x $folder/${programs[-1]} ]]; then
        local begin=$SECONDS
        echo "released: builds the programs of $commit, once" >&2
        mkdir -p "$folder"
        git worktree add --force --detach "$source" "$commit" >&2
        # shellcheck disable=SC2064 # The trap needs the present value of $source.
        trap "git worktree remove --force '$source'" EXIT
        # Builds with the current scripts, but with the version of RocksDB that the release uses. The
        # release profile makes the programs comparable: `quorus bench --quorusd` measures them, too.
        cp scripts/{cargo,debug-rustc.sh,rocksdb.sh} "$source/scripts/"
        (
            export CARGO_TARGET_DIR=$target
            cd "$source"
            scripts/cargo build --profile "$profile" --workspace --locked "${programs[@]/#/--bin=}" >&2
            # The next build replaces the programs in the target folder.
            cp "${programs[@]/#/$target/${profile/#dev/debug}/}" "$folder/"
        )
        echo "released: built the programs of $commit in $((SECONDS - begin)) s" >&2
    fi
    echo "$folder"
}

case ${1:-} in
last) echo "$last_release" ;;
golden)
    if (($# != 3)); then
        echo "say which format and which commit: scripts/released.sh golden 6 $last_release" >&2
        exit 2
    fi
    folder=$(build "$3")
    exec scripts/golden.sh "$folder" "node/tests/golden/format-$2.tar.gz"
    ;;
*) build "${1:-$last_release}" ;;
esac
