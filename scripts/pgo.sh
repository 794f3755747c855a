#!/usr/bin/env bash
# Builds programs with the profile `dist` and profile-guided optimisation, and prints their folder.
#
#   scripts/pgo.sh quorusd quorus
#
# It builds a node that counts which of its branches are taken, runs workloads on three such nodes, and builds
# again with the counts. QUORUS_PROGRAMS may name a folder with `quorus-bench`; otherwise a debug build makes the load.
# If the C++ compiler is GCC, RocksDB is optimised in the same way, unless ROCKSDB_LIB_DIR names a library.
# With PGO=last, it uses the counts of the last call if there are any.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if (($# == 0)); then
    echo "usage: scripts/pgo.sh PROGRAM..." >&2
    exit 2
fi
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
host=$(rustc -vV | sed -n 's/^host: //p')
built=$CARGO_TARGET_DIR/$host/dist
counts=$CARGO_TARGET_DIR/pgo

# The format of the counts changes with LLVM's version. The tool is looked for before the long builds.
llvm=$(rustc -vV | sed -nE 's/^LLVM version: ([0-9]+).*/\1/p')
tools=$(rustc --print sysroot)/lib/rustlib/$host/bin
if [[ ! -x $tools/llvm-profdata ]] && ! tools=$(scripts/conda.sh "llvm-$llvm" llvm-profdata "llvm-tools=$llvm"); then
    echo "pgo: llvm-profdata $llvm is missing. Install it with \`rustup component add llvm-tools\`, or build without it: PGO=0" >&2
    exit 1
fi

# With --target, the flags don't apply to build scripts and macros. With --config, they are added to those of .cargo/config.toml.
build() {
    local flags=$1
    shift
    scripts/cargo build --workspace --locked "${@/#/--bin=}" --profile dist --target "$host" --config "target.$host.rustflags=[$flags]" >&2
}

optimises_rocksdb=
if [[ -z ${ROCKSDB_LIB_DIR:-} && $("${CXX:-c++}" --version) == *'Free Software Foundation'* ]]; then optimises_rocksdb=yes; fi

with_rocksdb() { # with_rocksdb MODE: the following builds link the library of `scripts/rocksdb.sh MODE`
    ROCKSDB_LIB_DIR=$(scripts/rocksdb.sh "$1" "$counts/rocksdb")
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
}

train() {
    echo "pgo: training with $*" >&2
    LLVM_PROFILE_FILE=$counts/raw/%p.profraw "$bench" "$@" --cluster 3 --quorusd "$built/quorusd" --quiet >/dev/null
}

if [[ ${PGO:-} != last || ! -f $counts/node.profdata ]]; then
    if [[ -z ${QUORUS_PROGRAMS:-} ]]; then scripts/cargo build --workspace --locked --bin quorus-bench >&2; fi
    bench=${QUORUS_PROGRAMS:-$CARGO_TARGET_DIR/debug}/quorus-bench
    flags='"-Cprofile-generate","--cfg","pgo_training"'
    if [[ -n $optimises_rocksdb ]]; then
        with_rocksdb count
        flags+=',"--cfg","pgo_training_rocksdb"'
    fi
    build "$flags" quorusd

    rm -rf "$counts"
    # Code that no workload executes is optimised for its size. So the workloads differ, and have both small and full records.
    train mixed --runs 500 --concurrency 1
    train mixed --runs 3000 --concurrency 128
    train fanout --runs 4 --items 2000
    train waiting --parked 10000 --parking 128 --runs 1000 --concurrency 16
    train steady --periods 2 --period 10 --retention 5
    # This one writes enough for merges.
    train steady --periods 2 --period 25 --retention 10 --payload 4096
    "$tools/llvm-profdata" merge --output "$counts/node.profdata" "$counts/raw"
    rm -r "$counts/raw"
fi

if [[ -n $optimises_rocksdb && -d $counts/rocksdb ]]; then with_rocksdb use; fi
build "\"-Cprofile-use=$counts/node.profdata\"" "$@"
echo "$built"
