#!/usr/bin/env bash
# Cargo calls this in place of rustc for debug builds (scripts/cargo). It changes options that a profile can't express.
# What it compiles can be linked with what plain cargo compiles.
set -euo pipefail

arguments=()
more=()
crate=${CARGO_CRATE_NAME:-}
folder='' suffix='' incremental=''
while (($#)); do
    case "$1 ${2:-}" in
    "-C incremental="*)
        incremental=$2
        shift 2
        continue
        ;;
    "-C extra-filename="*) suffix=${2#*=} ;;
    "--out-dir "*) folder=$2 ;;
    # This copy only serves a build script.
    '--cfg feature="miette"') [[ $crate != prost_reflect ]] || more+=(-Copt-level=0) ;;
    # kube asks for this feature, and no program reads its records. It would add code to each log statement of all crates.
    '--cfg feature="log"')
        if [[ $crate == tracing ]]; then
            shift 2
            continue
        fi
        ;;
    "--test "* | "--crate-type bin")
        # Otherwise each start of a program relocates some hundred thousand addresses.
        [[ $OSTYPE != linux* || -z ${CARGO_PRIMARY_PACKAGE:-} ]] || more+=(-Crelocation-model=static)
        # Optimising these unit tests takes longer than running them.
        [[ $crate != quorus_raft ]] || more+=(-Copt-level=0)
        ;;
    esac
    arguments+=("$1")
    shift
done

# Incremental data delays a build, and only helps the next one. So a crate gets it from its second build on.
if [[ -n $incremental && -f $folder/$crate$suffix.d ]]; then more+=(-C "$incremental"); fi
exec "${arguments[@]}" ${more[@]+"${more[@]}"}
