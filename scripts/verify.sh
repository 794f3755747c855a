#!/usr/bin/env bash
# Runs all checks. They change no file; `make fix` or a person repairs what they report.
#
# After a failed check the others still run, so that one call shows every problem. The script fails
# if any check fails.
#
#   scripts/verify.sh            the gates of `make verify`
#   scripts/verify.sh --quick    only the format, the house rules and the lints of Rust
#   scripts/verify.sh --rest     the gates of `make test-all`
set -uo pipefail
unset CDPATH
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

failed=()

gate() { # gate NAME COMMAND...
    local name=$1
    shift
    echo "verify: $name"
    scripts/timed.sh "verify: $name" "$@" || failed+=("$name")
}

rust_gates() {
    gate format cargo fmt --all --check
    # benches/peer is a workspace of its own, because the other crates must not depend on what it needs.
    gate format-peer cargo fmt --manifest-path benches/peer/Cargo.toml --check
    gate house-rules scripts/tidy.sh
    gate lints scripts/cargo clippy --workspace --locked --all-targets -- -Dwarnings
}

other_gates() {
    gate shell-scripts scripts/shell.sh
    gate workflows scripts/workflows.sh
    gate python scripts/python.sh lint
    gate typescript scripts/typescript.sh lint
    gate go scripts/go.sh lint
    gate planted-bugs scripts/planted.sh check
    gate api-lint scripts/buf.sh
}

slow_gates() {
    gate staticcheck scripts/go.sh staticcheck
    gate chart scripts/chart.sh
    gate licences scripts/licences.sh
    gate site scripts/docs.sh
    # Private items get documentation, too, because the list of files in a module comment may link to
    # them. With the two variables that `cargo clippy` sets, the crates that it has checked are not checked again.
    RUSTC_WORKSPACE_WRAPPER=$(rustc --print sysroot)/bin/clippy-driver CLIPPY_ARGS=-Dwarnings__CLIPPY_HACKERY__ \
        RUSTDOC=$PWD/scripts/rustdoc.sh RUSTDOCFLAGS="-D warnings -A rustdoc::private-intra-doc-links" \
        gate rustdoc scripts/cargo doc --workspace --locked --no-deps --document-private-items --quiet
}

case ${1:-} in
--quick) rust_gates ;;
--rest) slow_gates ;;
*)
    rust_gates
    other_gates
    ;;
esac

if ((${#failed[@]})); then
    echo "verify: failed: ${failed[*]}" >&2
    exit 1
fi
echo "verify: all gates passed"
