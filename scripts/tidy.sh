#!/usr/bin/env bash
# Checks house rules that no compiler checks. Each message names the file.
set -euo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.."

lines_max=600
entries_max=25
packages_max=220
bad=0

complain() {
    echo "  $*" >&2
    bad=1
}

mapfile -t sources < <(find . \( -name target -o -name .git \) -prune -o -type f -name '*.rs' -print | sort)

# Longer files usually contain two subjects, and can't be read in one sitting.
while read -r lines file; do
    [[ $file == total ]] || ((lines <= lines_max)) || complain "$file: $lines lines, more than $lines_max: split it by subject"
done < <(wc -l "${sources[@]}")

# No unfinished code and no debugging macro may be committed.
while IFS= read -r hit; do
    complain "$hit: todo!, unimplemented! or dbg! is left over"
done < <(grep -nE '\b(todo|unimplemented|dbg)!' "${sources[@]}" | grep -vE ':[0-9]+:\s*//' | cut -d: -f1,2)

# Old formats of stored data are read, but never served. So only node/state, which applies old records, may ask for a format
# before the newest. Tests may name them, to write old data.
newest=$(sed -n 's/.*const NEWEST: Self = Self::V\([0-9]*\);/\1/p' node/state/src/formats/format.rs)
# shellcheck disable=SC2016 # The text in quotes is a program of awk.
while IFS= read -r hit; do
    complain "$hit: asks for a format before $newest, which every node that serves has"
done < <(printf '%s\0' "${sources[@]}" | grep -zvE '^\./node/state/|/tests[/.]' | xargs -0 awk -v newest="$newest" '
    FNR == 1 { in_tests = 0 }
    /^mod tests \{/ { in_tests = 1 }
    !in_tests && match($0, /(Format::V|format(\(\))? [<>]=? )[0-9]+/) {
        number = substr($0, RSTART, RLENGTH)
        gsub(/[^0-9]/, "", number)
        if (number + 0 < newest + 0) print FILENAME ":" FNR
    }')

# The root file of each crate and module must begin with a module comment.
for file in "${sources[@]}"; do
    case $file in
    */src/lib.rs | */src/main.rs | */src/*/mod.rs)
        [[ $(head -c 3 "$file") == '//!' ]] || complain "$file: starts without a module comment (//!)"
        ;;
    esac
done

# Each crate may depend only on what the architecture allows.
forbid() { # forbid MANIFEST CRATE...: a name also stands for those that have one more word
    local manifest=$1 crate
    shift
    for crate in "$@"; do
        if sed '/^\[dev-dependencies\]/,/^\[[^d]/d' "$manifest" | grep -qE "^$crate(-[a-z]+)?(\.workspace)? *="; then
            complain "$manifest: must not depend on $crate (ARCHITECTURE.md, Code map)"
        fi
    done
}
forbid node/shared/engine/Cargo.toml tokio rocksdb tonic prost openraft ractor rand quorus-proto quorus-raft quorus-node quorus-mutants
forbid node/shared/lease/Cargo.toml tokio tonic rand quorus-engine quorus-raft quorus-node quorus-sdk quorus-mutants
forbid node/shared/tls/Cargo.toml tonic prost quorus-proto quorus-engine quorus-raft quorus-node quorus-sdk quorus-mutants
forbid node/shared/storage/Cargo.toml quorus-engine quorus-raft quorus-node quorus-sdk quorus-mutants
forbid raft/Cargo.toml quorus-engine quorus-language quorus-node quorus-sdk quorus-mutants ractor
forbid proto/Cargo.toml quorus-engine quorus-language quorus-raft quorus-node quorus-sdk
for manifest in node/Cargo.toml node/{,shared/}*/Cargo.toml; do
    forbid "$manifest" openraft quorus-sdk quorus-chaos quorus-mutants quorus-benches
done
forbid node/console/Cargo.toml quorus-raft quorus-node-{cluster,leader,workers,service,automation,api}
forbid node/http/Cargo.toml quorus-raft quorus-node-{cluster,leader,workers,service,automation,api}
forbid chaos/base/Cargo.toml turmoil quorus-node-state
forbid chaos/demo/Cargo.toml turmoil quorus-node-state
forbid client/bench-options/Cargo.toml quorus-proto quorus-engine quorus-sdk quorus-node quorus-chaos tokio
forbid proto/rules/Cargo.toml tokio rand quorus
forbid client/pods/Cargo.toml tokio rand quorus
for manifest in client/Cargo.toml client/*/Cargo.toml; do
    forbid "$manifest" openraft rocksdb quorus-raft quorus-node quorus-chaos quorus-mutants quorus-benches
done
forbid chaos/check/Cargo.toml quorus-engine quorus-language quorus-node
forbid chaos/sim/Cargo.toml quorus-executors
for manifest in node/{base,request,state,access,cluster,leader,workers,service,automation,shared/*}/Cargo.toml; do
    forbid "$manifest" quorus-views
done
# The facade is only for the programs of users.
for manifest in {proto,raft,node,client,chaos,benches}/Cargo.toml {proto,node,node/shared,client,chaos}/*/Cargo.toml; do
    forbid "$manifest" quorus-client
done

folders() { # folders OPTION...: the folders of our crates in that `cargo tree`
    local tree
    tree=$(cargo tree --locked --prefix none "$@") || return
    sed -n 's|.*(ROOT/\([^)]*\)).*|\1|p' <<<"${tree//"$(pwd -P)"/ROOT}" | sort -u
}
of_clients=$(folders --edges normal,build --package quorus-client --package quorus-kube --package quorus-sql)
for folder in $of_clients; do
    [[ $folder != node* || $folder == node/shared/* ]] || complain "$folder: clients need it, but it is not in node/shared"
done
of_raft=$(folders --edges normal,build,dev --package quorus-raft --package quorus-tasks)
for folder in $of_raft; do
    [[ $folder == raft* || $folder == proto* ]] || complain "$folder: raft needs it, but may need only raft/ and proto/"
done
# An edit of an importer, an executor or a command must compile no crate of the node, nor its tests.
users=$(folders --workspace --invert quorus-import --invert quorus-executors --invert quorus-cli)
for folder in $users; do
    [[ $folder != node* ]] || complain "$folder: must not need client/import, client/executors or client/cli"
done

# Every worker in Rust compiles the library with all that it depends on.
packages=$(cargo tree --locked --package quorus-sdk --edges normal,build --prefix none | cut -d' ' -f1,2 | sort -u)
(($(wc -l <<<"$packages") <= packages_max)) || complain "client/sdk: needs $(wc -l <<<"$packages") packages, more than $packages_max"
for heavy in clap axum cel object_store; do
    if grep -q "^$heavy " <<<"$packages"; then complain "client/sdk: must not need $heavy; see: cargo tree -p quorus-sdk -i $heavy"; fi
done

# Stored messages have types of their own, so that a change of the API can't change stored data.
while IFS= read -r hit; do
    complain "$hit: a stored message must not import the API (quorus/v1)"
done < <(grep -nE '^import .*"quorus/v1/' proto/proto/quorus/log/v1/*.proto | cut -d: -f1,2)

# Cargo forbids cycles between crates. In the crates with several parts, these must not import each other either.
for folder in node/src node/{base,request,state,cluster,leader,workers,automation}/src; do
    # Prints "PART IMPORTED" for each path that begins with `crate::`. Tests may import what they need.
    cycle=$(find "$folder" -name '*.rs' ! -path '*tests*' ! -name golden.rs ! -name released.rs -exec awk '
        FNR == 1 { in_tests = 0; part = FILENAME; sub(/.*\/src\//, "", part); sub(/[\/.].*/, "", part) }
        /^mod tests [{]/ { in_tests = 1 }
        in_tests || /^ *\/\// || part == "lib" || part == "main" { next }
        /use crate::[{]/, /;/ { list = list $0 }
        list ~ /;/ {
            gsub(/^.*use crate::[{]| /, "", list)
            while (gsub(/[{][^}{]*[}]/, "", list)) continue
            for (count = split(list, paths, ","); count; count--) if (match(paths[count], /^[a-z_]+/)) print part, substr(paths[count], 1, RLENGTH)
            list = ""
        }
        {
            for (rest = $0; match(rest, /crate::[a-z_]+/); rest = substr(rest, RSTART + RLENGTH)) print part, substr(rest, RSTART + 7, RLENGTH - 7)
        }' {} + | tsort 2>&1 >/dev/null) ||
        complain "$folder: these modules import each other: $(sed -n 's/^tsort: \([a-z_]*\)$/\1/p' <<<"$cycle" | sort -u | paste -sd' ')"
done

# A longer listing does not show where a thing belongs. `gen` and `dist` have what builds generate.
while IFS= read -r folder; do
    entries=$(find "$folder" -mindepth 1 -maxdepth 1 ! -name __pycache__ | wc -l)
    ((entries <= entries_max)) || complain "$folder: $entries entries, more than $entries_max: group them in folders"
done < <(find . \( -name target -o -name '.?*' -o -name node_modules -o -name quorusv1 -o -name gen -o -name dist \) -prune -o \
    \( -name '*.rs' -o -name '*.py' -o -name '*.ts' -o -name '*.go' \) -print | sed 's|/[^/]*$||' | sort -u)

# Nobody would run the examples of a crate with `doctest = false`.
while IFS= read -r manifest; do
    while IFS= read -r hit; do
        complain "$hit: an example, but $manifest has \`doctest = false\`"
    done < <(find "$(dirname "$manifest")/src" -name '*.rs' -exec awk '/^ *\/\/[\/!] *```/ && ++fences % 2 && /```(rust|no_run|should_panic|$)/ { print FILENAME ":" FNR }' {} +)
done < <(grep -rlx --include=Cargo.toml --exclude-dir=target 'doctest = false' .)

# Every link from a document to a file must lead to an existing file.
while IFS= read -r paper; do
    while IFS= read -r link; do
        [[ -e $(dirname "$paper")/${link%%#*} ]] || complain "$paper: link to $link leads nowhere"
    done < <(grep -oE '\]\([^)#:,]+(#[^)]*)?\)' "$paper" | sed -E 's/^\]\(//; s/\)$//')
done < <(find . \( -name target -o -name .git -o -name node_modules \) -prune -o -name '*.md' -print)

((bad == 0))
