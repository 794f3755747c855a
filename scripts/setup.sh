#!/usr/bin/env bash
# Makes sure that this machine can build Quorus. May run repeatedly, and is quick if nothing is
# missing.
#
# Needed: the Rust toolchain, a C++ compiler and libclang (for RocksDB and its bindings). Not
# needed: protoc. On Debian and related systems the script installs missing packages if this user
# may do so. Otherwise it prints their names. With --tests, it does the same for programs that many tests call.
set -euo pipefail

rust_wanted=1.100
mode=${1:-}
system=$(uname -s)
missing=()
packages=()

need() { # need WHAT PACKAGE TEST...: remembers what the test does not find
    local what=$1 package=$2
    shift 2
    if ! "$@" >/dev/null 2>&1; then
        missing+=("$what")
        packages+=("$package")
    fi
}

# libclang-cpp, which other packages install, does not count, because bindgen can't use it.
libclang_found() {
    # Xcode and its command line tools both have it. Without them, gcc and make are only stubs.
    if [[ $system == Darwin ]] && xcode-select --print-path; then return; fi
    compgen -G '/usr/lib/llvm-*/lib/libclang[.-][s0-9]*' || compgen -G '/usr/lib/*/libclang[.-][s0-9]*' ||
        compgen -G '/usr/lib*/libclang[.-][s0-9]*' || [[ -n ${LIBCLANG_PATH:-} ]]
}

check_system() {
    missing=()
    packages=()
    need 'a C compiler (gcc)' gcc command -v gcc
    need 'a C++ compiler (g++)' g++ command -v g++
    need 'make' make command -v make
    need 'libclang, with its headers' libclang-dev libclang_found
    if [[ $mode == --tests ]]; then
        need 'ps and kill' procps command -v ps
        need 'git' git command -v git
        need 'curl' curl command -v curl
    fi
}

check_rust() {
    if ! command -v cargo >/dev/null; then
        echo "setup: the Rust toolchain is missing. Install it from https://rustup.rs, then run this again." >&2
        exit 1
    fi
    local have
    have=$(rustc --version | awk '{ print $2 }')
    if [[ $(printf '%s\n%s\n' "$rust_wanted" "$have" | sort -V | head -1) != "$rust_wanted" ]]; then
        echo "setup: Rust $rust_wanted or later is needed, this is $have. Run: rustup update stable" >&2
        exit 1
    fi
    local component
    for component in rustfmt clippy; do
        if ! cargo "${component/rustfmt/fmt}" --version >/dev/null 2>&1; then
            if command -v rustup >/dev/null; then
                rustup component add "$component"
            else
                echo "setup: $component is missing; make verify and make fix need it." >&2
            fi
        fi
    done
}

install_missing() {
    local sudo=()
    if [[ $(id -u) -ne 0 ]]; then
        # With -n, sudo never asks for a password in the middle of a build.
        if command -v sudo >/dev/null && sudo -n true 2>/dev/null; then
            sudo=(sudo -n)
        else
            return 1
        fi
    fi
    command -v apt-get >/dev/null || return 1
    echo "setup: installing ${packages[*]}"
    "${sudo[@]}" apt-get update -qq || echo "setup: the package lists could not be refreshed; trying with those that are there" >&2
    "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}"
}

if [[ $mode == --tests && $system != Linux ]]; then
    echo "setup: the tests need Linux. Use the dev container; see CONTRIBUTING.md." >&2
    exit 1
fi
if [[ ${CARGO_TARGET_DIR:-} == *' '* ]]; then
    echo "setup: jemalloc can't be built in '$CARGO_TARGET_DIR'. Set CARGO_TARGET_DIR to a path without spaces." >&2
    exit 1
fi
check_rust
check_system
if ((${#missing[@]})) && install_missing; then
    check_system
fi
if ((${#missing[@]})); then
    {
        echo "setup: still missing:"
        printf '  - %s\n' "${missing[@]}"
        echo "On Debian or Ubuntu: sudo apt-get install ${packages[*]}"
        [[ $system != Darwin ]] || echo "On macOS: xcode-select --install"
        echo "Elsewhere: the packages with the same content, then run this again."
    } >&2
    exit 1
fi
