#!/usr/bin/env bash
# Runs a command, and prints how long it took. The line is also added to the file that STAGE_TIMES names.
#
#   scripts/timed.sh NAME COMMAND...
set -uo pipefail

name=$1
shift
"$@"
status=$?
line=$(printf '%3d:%02d  %s' $((SECONDS / 60)) $((SECONDS % 60)) "$name")
((status == 0)) || line+=" (failed)"
echo "time: $line"
[[ -z ${STAGE_TIMES:-} ]] || echo "$line" >>"$STAGE_TIMES"
exit "$status"
