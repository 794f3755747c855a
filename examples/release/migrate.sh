#!/bin/sh
# migrate.sh up|down DATABASE VERSION RUN
#
# A migration and its record are one transaction, so a second attempt does no harm. A run undoes only
# a migration that it applied itself: the services of an earlier release may need it.
set -eu
direction=$1 database=$2 version=$3 run=$4

sql() { sqlite3 -bail -cmd '.timeout 10000' "$database" "$@"; }

applied_by=$(sql "SELECT run FROM migrations WHERE version = '$version'")
if [ "$direction" = up ] && [ -z "$applied_by" ]; then
    record="INSERT INTO migrations VALUES ('$version', '$run')"
elif [ "$direction" = down ] && [ "$applied_by" = "$run" ]; then
    record="DELETE FROM migrations WHERE version = '$version'"
else
    echo "nothing to do"
    exit
fi
changes=$(cat "$(dirname "$0")/migrations/$version.$direction.sql")
sql "BEGIN IMMEDIATE; $changes
$record; COMMIT"
echo "$version: $direction"
