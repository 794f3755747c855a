api_version: quorus/v1
kind: Workflow
metadata:
  name: patch-hosts
  owner: platform@example.org
  runbook: "https://runbooks.example.org/patch-hosts"
  description: Installs security updates on the fleet. Up to five hosts may fail.
  labels: {team: platform, manual_minutes: "240"}
spec:
  input_schema:
    type: object
    properties:
      hosts: {type: integer, title: Hosts, minimum: 1, maximum: 1000, default: 200}
  constants:
    roles: [web, api, db, cache]
    faults:
      db-018: no space left on /var
      web-076: connection timed out
      cache-143: another process holds the lock of the package manager
  steps:
    - id: inventory
      set: "${range(input.hosts).map(n, constants.roles[n % 4] + '-' + string(1000 + n).substring(1))}"
    - id: hosts
      needs: [inventory]
      for_each:
        in: "${steps.inventory.output}"
        max_parallel: 8
        max_failures: 5
        steps:
          - id: patch
            task: {type: exec}
            limits: [package-mirror]
            retry: {max_attempts: 2, initial_interval: 200ms}
            with:
              env: {FAULT: "${item in constants.faults ? constants.faults[item] : ''}"}
              command: |
                echo "${item}: 3 packages to upgrade"
                sleep 0.1
                case $QUORUS_RUN_ID in redrive-*) FAULT= ;; esac # the host was repaired
                if [ -n "$FAULT" ]; then
                  printf '\033[31merror\033[0m: %s\n' "$FAULT" >&2
                  exit 100
                fi
                printf '\033[32mupgraded\033[0m %s\n' openssl curl tzdata
          - id: verify
            needs: [patch]
            task: {type: exec}
            with: {command: 'echo "${item} answers again"'}
    - id: summary
      needs: [hosts]
      set: {patched: "${steps.hosts.output.succeeded}", failed: "${steps.hosts.output.failed}"}
  output: "${steps.summary.output}"
---
api_version: quorus/v1
kind: Limit
metadata: {name: package-mirror, description: The mirror serves six hosts at a time.}
spec: {concurrency: 6}
