# A canary next to the version in use, compared by the same query: worse than the baseline by too much, and it is gone.
api_version: quorus/v1
kind: Workflow
metadata:
  name: canary
  owner: payments@example.org
  runbook: "https://runbooks.example.org/canary"
  description: Sends some traffic to a new version and compares.
  labels: {example: canary}
spec:
  timeout: 4h
  concurrency: {key: "${input.service}", limit: 1, on_conflict: queue, max_wait: 1h}
  defaults:
    allow_private: true
    retry: {max_attempts: 3, initial_interval: 5s, jitter: none}
  steps:
    - id: start
      http: {method: POST, url: "${input.api}/services/${input.service}/canary", body: {version: "${input.version}"}}
      compensate:
        http: {method: DELETE, url: "${input.api}/services/${input.service}/canary", expect: [2xx, 404]}   # 404: there is none to remove
    - id: rollout
      needs: [start]
      group:
        guard:
          gate:
            prometheus: {url: "${input.prometheus}", query: 'error_rate{service="${input.service}", track="canary"}'}
            condition: "value < 0.05"
            interval: 15s
          breach_for: 30s
        steps:
          - id: shift
            http: {method: PUT, url: "${input.api}/services/${input.service}/traffic", body: {canary: 5}}
            compensate:
              http: {method: PUT, url: "${input.api}/services/${input.service}/traffic", body: {canary: 0}}
          - id: compare
            needs: [shift]
            gate:
              queries:
                baseline: {prometheus: {url: "${input.prometheus}", query: 'error_rate{service="${input.service}", track="stable"}'}}
                canary: {prometheus: {url: "${input.prometheus}", query: 'error_rate{service="${input.service}", track="canary"}'}}
              condition: "values.canary <= values.baseline * 1.2 + 0.001"
              fail_if: "values.canary > values.baseline * 5.0 + 0.01"
              interval: 15s
              hold_for: 5m
              no_data: wait
            timeout: 30m
    - id: promote
      needs: [rollout]
      point_of_no_return: true   # removing the canary would not bring the old version back
      http: {method: POST, url: "${input.api}/services/${input.service}/promote", body: {version: "${input.version}"}}
  output: {service: "${input.service}", version: "${input.version}"}
