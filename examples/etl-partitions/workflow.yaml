# Loads a day's orders into SQLite, one CSV file for each region. Readers see nothing of the day until `publish`.
# Workers of the queue `etl` reach the orders and the database. Those of `compute` need neither: they get files.
api_version: quorus/v1
kind: Workflow
metadata:
  name: etl-partitions
  owner: data@example.org
  description: Loads the partitions of a day into a staging table and publishes them.
  labels: {example: etl-partitions}
spec:
  # The patterns make `day` and the partitions safe to use in SQL.
  input_schema:
    type: object
    required: [day, partitions, source, database]
    properties:
      day: {type: string, pattern: '^[0-9]{4}-[0-9]{2}-[0-9]{2}$'}
      partitions: {type: array, items: {type: string, pattern: '^[a-z]+$'}}
      source: {type: string}
      database: {type: string, pattern: '^/'}
  timeout: 6h
  concurrency: {key: "${input.day}", limit: 1, on_conflict: reject}
  defaults:
    task: {queue: etl}
    retry: {max_attempts: 3, initial_interval: 2s, jitter: none}
    # A step without a command of its own executes its `stdin` as SQL.
    exec: {command: [sqlite3, -bail, -cmd, .timeout 30000, "${input.database}"]}
  steps:
    - id: staging
      task: {type: exec}
      with: &empty
        stdin: |
          CREATE TABLE IF NOT EXISTS sales (day TEXT, region TEXT, product TEXT, cents INTEGER);
          CREATE TABLE IF NOT EXISTS staging (day TEXT, region TEXT, product TEXT, cents INTEGER);
          DELETE FROM staging WHERE day = '${input.day}';
      compensate:
        task: {type: exec}
        with: *empty   # also works if the step failed before it made the tables
    - id: partitions
      needs: [staging]
      for_each:
        in: "${input.partitions}"
        max_parallel: 4
        max_failures_percent: 25
        on_item_failure: dead_letter
        steps:
          - id: extract
            task: {type: exec}
            with:
              command: cp "${input.source}/${item}.csv" "$QUORUS_OUT/orders"
              workdir: .   # `source` may be relative to the worker's folder
              files: {out: [orders]}
          - id: transform
            description: Checks each order, and adds up the cents of each product.
            needs: [extract]
            task: {type: exec, queue: compute, on_crash: retry}
            with:
              files: {in: {orders: "${steps.extract.output.files.orders}"}, out: [sums]}
              env: {PREFIX: "${input.day},${item}"}
              command:
                - awk
                - -F,
                - |
                  NR == 1 { next }
                  !/^[a-z]+,[0-9]+,[0-9]+$/ { print "line " NR " is not an order: " $0 > "/dev/stderr"; exit 1 }
                  { cents[$1] += $2 * $3 }
                  END { printf "" > "out/sums"; for (product in cents) print ENVIRON["PREFIX"] "," product "," cents[product] > "out/sums" }
                - in/orders
            retry: {max_attempts: 1}   # the same lines would fail again
          - id: load
            description: Replaces the partition, so that a second attempt does no harm.
            needs: [transform]
            task: {type: exec}
            with:
              files: {in: {sums: "${steps.transform.output.files.sums}"}}
              stdin: |
                BEGIN IMMEDIATE;
                DELETE FROM staging WHERE day = '${input.day}' AND region = '${item}';
                .import --csv in/sums staging
                COMMIT;
    - id: publish
      description: Moves the staged partitions in one transaction.
      needs: [partitions]
      point_of_no_return: true   # the rows that it replaces are gone
      task: {type: exec}
      with:
        stdin: |
          BEGIN IMMEDIATE;
          DELETE FROM sales WHERE (day, region) IN (SELECT day, region FROM staging WHERE day = '${input.day}');
          INSERT INTO sales SELECT * FROM staging WHERE day = '${input.day}';
          DELETE FROM staging WHERE day = '${input.day}';
          COMMIT;
          SELECT count(*) FROM sales WHERE day = '${input.day}';
  output: {loaded: "${steps.partitions.output.succeeded}", failed: "${steps.partitions.output.failed}", rows: "${steps.publish.output.json}"}
