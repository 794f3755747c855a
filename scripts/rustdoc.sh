#!/usr/bin/env bash
# Runs rustdoc for `make verify`, which needs its warnings, but no search. In a folder that all crates
# share, rustdoc encodes the search index of all of them again for each one. That takes most of its time.
set -euo pipefail

own=$(mktemp -d)
trap 'rm -r "$own"' EXIT
arguments=() previous='' shared='' crate=''
for argument in "$@"; do
    case $previous in
    -o) shared=$argument argument=$own ;;
    --crate-name) crate=$argument ;;
    esac
    arguments+=("$argument")
    previous=$argument
done
rustdoc "${arguments[@]}"
# Without these pages, cargo would document an unchanged crate again.
if [[ -n $shared && -n $crate ]]; then
    rm -rf "${shared:?}/$crate"
    mv "$own/$crate" "$shared/"
fi
