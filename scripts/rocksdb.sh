#!/usr/bin/env bash
# Compiles the C++ code of RocksDB once for all checkouts, and prints the folder with librocksdb.a.
#
#   scripts/rocksdb.sh          optimised, for the profiles `dist`, `release` and `measure`
#   scripts/rocksdb.sh debug    hardly optimised, which compiles in half the time; or the optimised one, if only that exists
#   scripts/rocksdb.sh count FOLDER   with GCC: a program with this library adds its counts of branches to the folder when it exits
#   scripts/rocksdb.sh use FOLDER     with GCC: optimised with these counts
#
# The build script of librocksdb-sys compiles 343 files one by one, and spends most of the time on
# reading the same headers again. This script combines many files into one translation unit, which
# reads the headers once but needs up to 1.5 GB of memory for each processor. Sources and defines
# are those of that build script, so a plain `cargo build`, which doesn't use this library, gives
# the same database. Only the counters for each thread are left out, which nothing reads.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

files_per_unit=43
# Another revision gives another folder, so that no package gets a library that was built in an earlier way.
optimised=(-O2 -DQUORUS_REVISION=2)
level=("${optimised[@]}")
counts=
unused='^$'
case ${1:-} in
# With -Og, GCC refuses to inline what xxHash demands.
debug)
    level=(-Og -DXXH_NO_INLINE_HINTS=1)
    # Quorus calls nothing in these sources, and the linker drops their callers. If that changes, it names the missing symbol.
    if [[ $OSTYPE == linux* ]]; then
        unused='^(tools/|test_util/transaction|db/(experimental|repair)|table/sst_file_dumper|utilities/('
        unused+='agg_merge|backup|blob_db|cache_dump|cassandra|checkpoint|copy_engine|env_mirror|fault_injection|option_change'
        unused+='|persistent_cache|simulator_cache|transactions/(lock|optimistic|pessimistic|transaction|write)))'
        level+=("-DQUORUS_UNUSED=$(cksum <<<"$unused" | cut -d ' ' -f 1)")
    fi
    ;;
count) counts=$2 level+=(-fprofile-generate -dumpdir "$2/") ;;
# Threads lose some counts of each other. Code without counts is optimised as usual. Other counts give another folder.
use) counts=$2 level+=(-fprofile-use -fprofile-correction -fprofile-partial-training -dumpdir "$2/" "-DCOUNTS=$(cat "$2"/*.gcda | cksum | cut -d ' ' -f 1)") ;;
esac

# RocksDB's defines for jemalloc are left out. Programs that link jemalloc use it for malloc anyway,
# and nothing here needs its other functions.
standard=-std=c++20
# The library is only linked into programs. With -fPIC, GCC would inline no function that a shared library could replace.
flags=(-fPIE -ffunction-sections -fdata-sections -include cstdint -w -DNPERF_CONTEXT -DNIOSTATS_CONTEXT
    -DNDEBUG -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DLZ4=1 -DZSTD=1 -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX)
case $(uname -s) in
Linux) flags+=(-DOS_LINUX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT) ;;
Darwin) flags+=(-DOS_MACOSX -DHAVE_FULLFSYNC) ;;
*)
    echo "rocksdb: this script knows Linux and macOS only" >&2
    exit 1
    ;;
esac
# The same processor types as in .cargo/config.toml.
case $(uname -m) in
x86_64) flags+=(-march=x86-64-v2 -mpclmul) ;;
aarch64 | arm64) flags+=(-march=armv8-a+crc+aes+crypto) ;;
esac

version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/^version = "\(.*\)"$/\1/p;}' Cargo.lock)
compiler=${CXX:-c++}
folder_for() { # folder_for LEVEL...
    local key
    key=$({ "$compiler" --version; printf '%s\n' "$files_per_unit" "$standard" "$@" "${flags[@]}"; } | cksum | cut -d ' ' -f 1)
    echo "${CARGO_TARGET_DIR:-$PWD/target}/rocksdb/$version-$key"
}
folder=$(folder_for "${level[@]}")
# An existing debug library comes first, because cargo would build everything again for another one.
fitting=("$folder")
if [[ -z $counts ]]; then fitting+=("$(folder_for "${optimised[@]}")"); fi
for built in "${fitting[@]}"; do
    if [[ -f $built/librocksdb.a ]]; then
        echo "$built"
        exit 0
    fi
done
flags+=("$standard" "${level[@]}")

metadata=$(cargo metadata --locked --format-version 1 | tr ',' '\n')
sources_of() { # sources_of CRATE: the folder of the version that Cargo.lock names
    grep -o "\"manifest_path\":\"[^\"]*/$1-[0-9][^\"]*/Cargo.toml\"" <<<"$metadata" | head -1 | cut -d '"' -f 4 | xargs dirname
}
crate=$(sources_of librocksdb-sys)
flags+=(-I"$crate/rocksdb/include" -I"$crate/rocksdb" -I"$crate" -I"$(sources_of lz4-sys)/liblz4/lib" -I"$(sources_of zstd-sys)/zstd/lib")
# GCC collects its garbage less often than by default, which saves a seventh of the time.
if "$compiler" --version | grep -q 'Free Software Foundation'; then
    flags+=(--param ggc-min-expand=200 --param ggc-min-heapsize=1000000)
fi

# Units that an interrupted call has compiled are kept.
work=$folder/build
mkdir -p "$work"
rm -f "$work"/*.cc "$work/failed"

unit=0
count=0
while read -r file; do
    # The crate has its own copy of this file beside the sources, with the values of its release.
    if [[ $file == util/build_version.cc ]]; then continue; fi
    if ((count % files_per_unit == 0)); then unit=$((unit + 1)); fi
    count=$((count + 1))
    if [[ $file =~ $unused ]]; then continue; fi
    echo "#include \"$crate/rocksdb/$file\"" >>"$work/unit-$(printf %02d $unit).cc"
done <"$crate/rocksdb_lib_sources.txt"
cp "$crate/build_version.cc" "$work/version.cc"
units=$((unit + 1))

jobs=$(getconf _NPROCESSORS_ONLN)
echo "rocksdb: compiling the database once, $units units with $jobs processors" >&2
started=$SECONDS
compile() { # compile SOURCE: one unit, then how far all of them are
    # Counts only fit a source with the same path, so it is relative.
    (cd "$work" && "$compiler" "${flags[@]}" -c "${1##*/}" -o "${1##*/}.part") || return
    mv "$1.part" "${1%.cc}.o" || return
    local finished=("$work"/*.o)
    echo "rocksdb: ${#finished[@]} of $units after $((SECONDS - started)) s" >&2
}
pids=()
for source in "$work"/*.cc; do
    if [[ -f ${source%.cc}.o ]]; then continue; fi
    # The bash of macOS has no `wait -n`.
    while (($(jobs -rp | wc -l) >= jobs)); do sleep 0.2; done
    if [[ -f $work/failed ]]; then break; fi
    { compile "$source" || touch "$work/failed"; } &
    pids+=($!)
done
for pid in ${pids[@]+"${pids[@]}"}; do wait "$pid"; done
if [[ -f $work/failed ]]; then
    echo "rocksdb: the compiler failed; its message is above" >&2
    exit 1
fi
# Cargo links only this library, so it includes the code that writes the counts.
if [[ ${1:-} == count ]]; then (cd "$work" && ar x "$("$compiler" -print-file-name=libgcov.a)"); fi
ar crs "$work/librocksdb.a" "$work"/*.o
# The linker looks into this folder first. So the programs contain the C++ library, and start on systems with an older one.
cxx_library=$("$compiler" -print-file-name=libstdc++.a)
if [[ -f $cxx_library ]]; then cp "$cxx_library" "$folder/"; fi
mv "$work/librocksdb.a" "$folder/librocksdb.a"
rm -rf "$work"
echo "$folder"
