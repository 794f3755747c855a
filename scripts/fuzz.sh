#!/usr/bin/env bash
# Runs the fuzz targets of chaos/fuzz with libFuzzer. CONTRIBUTING.md explains what to do with a finding.
#
#   SECONDS_EACH  how long each target runs (60)
#   ONLY          the names of the targets to run (all)
#   JOBS          how many targets run at the same time (one for each core)
#   INPUT         a file to run once, with the target that ONLY names
set -euo pipefail
unset CDPATH
input=${INPUT:+$(realpath "$INPUT")}
cd "$(dirname "${BASH_SOURCE[0]}")/.."

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$HOME/.cache/quorus/target}
seconds=${SECONDS_EACH:-60}
jobs=${JOBS:-$(getconf _NPROCESSORS_ONLN)}
read -ra chosen <<<"${ONLY:-}"

fail() {
    echo "fuzz: $*" >&2
    exit 2
}

[[ $seconds =~ ^[1-9][0-9]*$ && $jobs =~ ^[1-9][0-9]*$ ]] || fail "SECONDS_EACH and JOBS are whole numbers above 0"
[[ -z $input || (-f $input && ${#chosen[@]} -eq 1) ]] || fail "INPUT names a file, and ONLY its one target"
mkdir -p "$CARGO_TARGET_DIR/fuzz"
folder=$(cd "$CARGO_TARGET_DIR/fuzz" && pwd -P)
program=$folder/quorus-fuzz

# Cargo calls this wrapper only for the crates of the workspace, and keeps what it builds apart by the
# wrapper's path. So all other crates are those of the ordinary debug build. The path changes with the
# content, because cargo does not read the file.
wrapper=$folder/rustc-$(cksum <scripts/fuzz-rustc.sh | cut -d ' ' -f 1)
[[ -x $wrapper ]] || install scripts/fuzz-rustc.sh "$wrapper"
RUSTC_WORKSPACE_WRAPPER=$wrapper scripts/cargo build --workspace --locked --bin quorus-fuzz --features quorus-fuzz/libfuzzer
ln -f "$CARGO_TARGET_DIR/debug/quorus-fuzz" "$program"

names=$(QUORUS_FUZZ_PREPARE=$folder "$program" | paste -sd ' ' -)
((${#chosen[@]})) || read -ra chosen <<<"$names"
for name in "${chosen[@]}"; do
    [[ " $names " == *" $name "* ]] || fail "there is no target $name; there are: $names"
done

# The threads of a node have this much stack, in KiB.
ulimit -s 2048
# One input may take this many seconds, and the process this many MiB.
limits=(-timeout=10 -rss_limit_mb=2048)
[[ -z $input ]] || QUORUS_FUZZ=${chosen[0]} RUST_BACKTRACE=1 exec "$program" "${limits[@]}" "-artifact_prefix=$folder/" "$input"

run() { # run NAME: prints the result, and fails if there is a finding
    local own=$folder/$1 finding
    mkdir -p "$own/corpus"
    if QUORUS_FUZZ=$1 "$program" "${limits[@]}" "-max_total_time=$seconds" -max_len=4096 "-dict=$own/dictionary" \
        "-artifact_prefix=$own/" "$own/corpus" "$own/seeds" >"$own/log" 2>&1; then
        awk -v name="$1" '$2 == "DONE" { edges = $4 } $1 == "Done" { print "fuzz: " name ": no finding in " $2 " inputs and " $5 " s; " edges " edges covered" }' "$own/log"
        return
    fi
    finding=$(sed -n 's/.*Test unit written to //p' "$own/log" | tail -n 1)
    echo "fuzz: $1: FAILED; the log is $own/log
$(grep -a -m 1 -A 2 -E 'panicked at|ERROR' "$own/log" | cut -c 1-300)${finding:+
  To repeat it: make fuzz ONLY=$1 INPUT=$finding}"
    return 1
}

echo "fuzz: $seconds s for each of: ${chosen[*]}"
# Each lane runs its targets one after another.
lanes=()
trap 'kill -- "${lanes[@]/#/-}" 2>/dev/null; exit 130' INT TERM
set -m
for ((lane = 0; lane < jobs && lane < ${#chosen[@]}; lane++)); do
    (
        failed=0
        for ((at = lane; at < ${#chosen[@]}; at += jobs)); do run "${chosen[at]}" || failed=1; done
        exit "$failed"
    ) &
    lanes+=($!)
done
set +m
status=0
for lane in "${lanes[@]}"; do wait "$lane" || status=1; done
exit "$status"
