api_version: quorus/v1
kind: Workflow
metadata:
  name: sync-orders
  owner: data@example.org
  runbook: "https://runbooks.example.org/sync-orders"
  description: Copies new orders and customers into the warehouse.
  labels: {team: data, manual_minutes: "10"}
spec:
  input_schema:
    type: object
    properties:
      rows: {type: integer, title: Rows, minimum: 0, default: 4000, description: More than 9000 rows exceed the quota of the warehouse}
  steps:
    - id: orders
      task: {type: exec}
      with: {command: 'sleep "${double(input.rows) / 5000.0}"; echo "read ${input.rows} orders"'}
    - id: customers
      task: {type: exec}
      with: {command: 'sleep 0.3; echo "read ${int(double(input.rows) / 7.0)} customers"'}
    - id: load
      needs: [orders, customers]
      task: {type: exec}
      retry: {max_attempts: 2, initial_interval: 300ms}
      with:
        command: |
          sleep 0.4
          if [ "${input.rows}" -gt 9000 ]; then
            printf '\033[31merror\033[0m: %s rows exceed the quota of 9000\n' "${input.rows}" >&2
            exit 2
          fi
          echo "usd=${double(input.rows) / 20000.0}" >>"$QUORUS_USAGE_FILE"
          printf '\033[32mloaded\033[0m %s rows\n' "${input.rows}"
---
api_version: quorus/v1
kind: Schedule
metadata: {name: sync-orders, owner: data@example.org, description: Keeps the warehouse up to date.}
spec: {every: 5m, run: {workflow: sync-orders}}
---
api_version: quorus/v1
kind: Schedule
metadata: {name: weekly-patches, owner: platform@example.org, description: Patches the fleet on Tuesday nights.}
spec: {cron: "0 3 * * tue", time_zone: Europe/Berlin, run: {workflow: patch-hosts}}
---
api_version: quorus/v1
kind: Workflow
metadata:
  name: train-model
  owner: data@example.org
  description: Trains the model that detects fraud. It needs a worker of the queue gpu.
  labels: {team: data}
spec:
  steps:
    - id: features
      task: {type: exec}
      with: {command: "sleep 0.5; echo computed 86 features"}
    - id: train
      needs: [features]
      task: {type: exec, queue: gpu}
      with:
        command: |
          for epoch in 1 2 3 4 5; do
            sleep 1
            echo "epoch $epoch: loss 0.$((60 / epoch))"
          done
          echo usd=4.20 >>"$QUORUS_USAGE_FILE"
