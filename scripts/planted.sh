#!/usr/bin/env bash
# Plants the bugs of chaos/mutants/bugs.patch in a copy of the sources. The sources themselves stay
# without bugs.
#
#   scripts/planted.sh check    fails if the patch no longer fits the sources
#   scripts/planted.sh build    builds `quorus-planted`, the simulation with the bugs, with the cargo profile in PROFILE
#   scripts/planted.sh edit     makes a copy with the bugs, in which people change or repair them
#   scripts/planted.sh save     writes the patch from that copy
#
# Needs the program `patch`, and `save` needs git, too.
set -euo pipefail
unset CDPATH
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd -P)
cd "$root"

bugs=chaos/mutants/bugs.patch
# Git and the other scripts ignore /target, even if cargo builds in another folder.
edited=$root/target/planted-edit

fail() { # fail LINE...
    printf 'planted: %s\n' "$@" >&2
    exit 1
}

copy_sources() { # copy_sources FOLDER: replaces it by a copy of the sources
    rm -rf "$1"
    mkdir -p "$1"
    # The target folder may lie inside of the checkout under any name.
    tar --create --exclude=./.git --exclude=./target --exclude=./results --exclude=node_modules \
        --exclude="./${target#"$root"/}" . | tar --extract --directory "$1"
}

plant() { # plant FOLDER [OPTION...]: applies the patch to the sources in the folder
    patch -d "$1" -p1 -i "$root/$bugs" --force "${@:2}"
}

require_files() { # Fails if the patch changes files that don't exist.
    local file missing=()
    while IFS= read -r file; do
        if [[ ! -e $file ]]; then missing+=("  $file"); fi
    done < <(sed -n 's|^--- a/||p' "$bugs")
    if ((${#missing[@]})); then
        fail "the planted bugs ($bugs) change files that no longer exist:" "${missing[@]}" \
            "If the files were moved, write their new names into $bugs."
    fi
}

check() {
    require_files
    local report
    if ! report=$(plant . --dry-run); then
        awk '/^checking file/ { file = $3 } /FAILED at/ { print "  " file ": " $0 }' <<<"$report" >&2
        fail "the planted bugs ($bugs) no longer fit these sources, because the code around them changed." \
            "To repair them, run: scripts/planted.sh edit"
    fi
}

contents() { # contents FOLDER: prints checksum, size and name of each file
    (cd "$1" && find . -type f -exec cksum {} +) | sort
}

# Builds the copy in the same target folder, so that it uses the same compiled dependencies.
build() {
    # Two checkouts with one target folder must not write the copy at the same time.
    if [[ -z ${QUORUS_TARGET_LOCKED:-} ]] && command -v flock >/dev/null; then
        export QUORUS_TARGET_LOCKED=1
        exec flock --close "$target/.checkout.lock" "$root/scripts/planted.sh" build
    fi
    check
    local new=$target/planted.new copy=$target/planted
    copy_sources "$new"
    plant "$new" --silent --no-backup-if-mismatch
    # Cargo keeps crates of different versions apart. With its own version, the copy never replaces
    # a crate that was built from the sources without bugs, and the next build finds them all.
    sed -i 's/^version = "\(.*\)"$/version = "\1-planted"/' "$new/Cargo.toml"

    # Cargo builds a crate again if one of its files is newer, so only files that differ are
    # replaced.
    mkdir -p "$copy"
    contents "$copy" >"$copy.old"
    contents "$new" >"$copy.now"
    comm -23 "$copy.old" "$copy.now" | cut -d ' ' -f 3- | (cd "$copy" && xargs -r -d '\n' rm --)
    comm -13 "$copy.old" "$copy.now" | cut -d ' ' -f 3- | tar --create --directory "$new" --files-from - |
        tar --extract --touch --directory "$copy"
    rm -rf "$new" "$copy.old" "$copy.now"

    # Without --locked: cargo writes the versions and dependencies of the copy into the Cargo.lock
    # of the copy. All other packages keep their versions. The copy has the same path for each checkout, so even CI
    # gains from incremental compilation.
    CARGO_INCREMENTAL=1 scripts/cargo build --manifest-path "$copy/Cargo.toml" --workspace --features quorus-sim/planted \
        --bin quorus-planted --profile "${PROFILE:-dev}"
}

edit() {
    [[ ! -e $edited ]] || fail "there is a copy already: $edited/b" "Run scripts/planted.sh save, or delete $edited"
    require_files
    copy_sources "$edited/a"
    cp -R "$edited/a" "$edited/b"
    if ! plant "$edited/b" --silent --no-backup-if-mismatch; then
        echo "planted: these files have the changes that did not fit. Make them by hand, and delete the files:"
        find "$edited/b" -name '*.rej'
    fi
    echo "planted: the sources with all bugs are in $edited/b"
    echo "planted: change them there, then run: scripts/planted.sh save"
}

save() {
    [[ -d $edited/b ]] || fail "there is nothing to save; begin with: scripts/planted.sh edit"
    local rejected
    rejected=$(find "$edited/b" -name '*.rej')
    [[ -z $rejected ]] || fail "make the changes in these files by hand, and delete the files:" "$rejected"
    # What cargo may have written there is no bug.
    rm -rf "$edited/b/target"
    cp "$edited/a/Cargo.lock" "$edited/b/Cargo.lock"
    # Git returns 1 if there are differences.
    (cd "$edited" && git diff --no-index --no-prefix --no-renames --no-color --no-ext-diff a b) |
        sed '/^index /d' >"$edited/patch" || (($? == 1))
    [[ -s $edited/patch ]] || fail "the copy has no bugs; $bugs stays as it is"
    cp "$edited/patch" "$bugs"
    rm -rf "$edited"
    check
    echo "planted: wrote $bugs. To see whether each bug is caught, run: make mutants"
}

command -v patch >/dev/null || fail "the program patch is missing. On Debian or Ubuntu: sudo apt-get install patch"
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target}
mkdir -p "$CARGO_TARGET_DIR"
target=$(cd "$CARGO_TARGET_DIR" && pwd -P)
case ${1:-} in
check | build | edit | save) "$1" ;;
*)
    echo "usage: scripts/planted.sh check, build, edit or save" >&2
    exit 2
    ;;
esac
