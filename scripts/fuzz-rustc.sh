#!/usr/bin/env bash
# Compiles a crate of the workspace for scripts/fuzz.sh. Cargo passes rustc and its arguments.
#
# The crates with parsers count the edges that an input takes, and report their comparisons to
# libFuzzer. The others are only linked, so they are compiled as quickly as possible.
set -euo pipefail

coverage=(-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-{level=3,inline-8bit-counters,pc-table,trace-compares})
case ${CARGO_CRATE_NAME:-} in
quorus_engine | quorus_language) exec "$@" "${coverage[@]}" -Copt-level=1 ;;
# Parsers are a small part of these. It would take minutes to optimise the rest.
quorus_node_base | quorus_node_request | quorus_node_state | quorus_node_access | quorus_node_automation | quorus_proto)
    exec "$@" "${coverage[@]}"
    ;;
*) exec "$@" -Copt-level=0 ;;
esac
