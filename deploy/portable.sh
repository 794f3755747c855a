#!/usr/bin/env bash
# Fails if a program needs more than the C and C++ libraries of RHEL 9.
#
#   deploy/portable.sh PROGRAM...
set -euo pipefail
export LC_ALL=C

declare -A newest=([GLIBC]=2.34 [GLIBCXX]=3.4.29 [CXXABI]=1.3.13 [GCC]=11.0)
status=0
for program; do
    needs=$(objdump --private-headers "$program" | awk '/^Version References/ { versions = 1 } $1 == "NEEDED" || (versions && /^ +0x/) { print $NF }')
    for need in $needs; do
        case $need in
        libc.so.6 | libm.so.6 | libdl.so.2 | librt.so.1 | libpthread.so.0 | libgcc_s.so.1 | libstdc++.so.6 | ld-linux*) continue ;;
        esac
        if printf '%s\n' "${need#*_}" "${newest[${need%%_*}]:-}" | sort --version-sort --check=quiet; then continue; fi
        echo "dist: ${program##*/} needs $need, beyond the C and C++ libraries of RHEL 9" >&2
        objdump --dynamic-syms --demangle "$program" | sed -n "s/.*[( ]${need}[) ] */  /p" >&2
        status=1
    done
done
exit "$status"
