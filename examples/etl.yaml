# Extract, transform, load, where data flows through outputs and not through files.
#
#   quorus try examples/etl.yaml --input '{"minimum": 100, "target": "/tmp/report.csv"}'
#
# Orders below `minimum` are dropped. When none is left, `transform` and `load` are skipped by their conditions, and the report says so.
api_version: quorus/v1
kind: Workflow
metadata:
  name: etl
  description: Orders to a report per region.
spec:
  timeout: 10m
  steps:
    - id: extract
      description: Stands in for a query.
      task: {type: exec}
      with:
        command: |
          printf '%s\n' 'north,120' 'south,80' 'north,310' 'west,99' 'south,450' 'west,100'
      attempt_timeout: 1m

    - id: filter
      needs: [extract]
      task: {type: exec}
      with:
        command: [awk, "-F,", "$2 >= ${input.minimum}"]
        stdin: "${steps.extract.output.stdout}"

    - id: count
      needs: [filter]
      task: {type: exec}
      with:
        command: [wc, -l]
        stdin: "${steps.filter.output.stdout}"

    - id: transform
      description: One line per region, with its sum.
      needs: [filter, count]
      if: "steps.count.output.json > 0"
      task: {type: exec}
      with:
        interpreter: bash
        command: "awk -F, '{ sum[$1] += $2 } END { for (region in sum) print region \",\" sum[region] }' | sort"
        stdin: "${steps.filter.output.stdout}"

    - id: load
      description: Written beside its place and then moved there, so that a second attempt does no harm.
      needs: [transform, count]
      if: "steps.count.output.json > 0"
      task: {type: exec}
      with:
        command: 'cat > "$TARGET.new" && mv "$TARGET.new" "$TARGET"'
        stdin: "${steps.transform.output.stdout}"
        env: {TARGET: "${input.target}"}
      retry: {max_attempts: 5, initial_interval: 1s, backoff_coefficient: 2, max_interval: 30s, jitter: full}

    - id: report
      needs: [load, count]
      set:
        orders: "${steps.count.output.json}"
        load: "${steps.load.status}"
  output: "${steps.report.output}"
