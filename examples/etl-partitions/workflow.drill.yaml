# Tries whether each step is safe to repeat, and whether a failed run leaves rows behind: docs/drills.md
api_version: quorus/v1
kind: Drill
input: {day: "2026-01-31", partitions: [north, south], source: orders, database: /tmp/sales-drill.db}
reset: rm -f /tmp/sales-drill.db
observe: sqlite3 /tmp/sales-drill.db .dump | grep '^INSERT' | sort
max_wait: 50ms
