# Loads yesterday's orders each night.
api_version: quorus/v1
kind: Schedule
metadata: {name: etl-nightly}
spec:
  cron: "0 2 * * *"
  run:
    workflow: etl-partitions
    input:
      day: "${timestamp(schedule.local_time).addDays(-1).format('%F')}"
      partitions: [north, east, south, west]
      source: examples/etl-partitions/orders
      database: /tmp/sales.db
