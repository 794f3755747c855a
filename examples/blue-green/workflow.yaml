# A stateful service moves to a second set of machines. The old set stays until the new one has carried the load for a while; only then is
# there no way back.
api_version: quorus/v1
kind: Workflow
metadata:
  name: blue-green
  owner: storage@example.org
  runbook: "https://runbooks.example.org/blue-green"
  description: Updates a stateful service by a second set beside the first.
  labels: {example: blue-green}
spec:
  timeout: 1d
  compensation_timeout: 4h
  concurrency: {key: "${input.service}", limit: 1, on_conflict: reject}
  steps:
    - id: green
      description: The new set, filled from the old one.
      group:
        steps:
          - id: provision
            http: {method: POST, url: "${input.api}/${input.service}/sets/green", body: {version: "${input.version}"}, allow_private: true}
            retry: {max_attempts: 3, initial_interval: 10s, jitter: none}
            compensate:
              http: {method: DELETE, url: "${input.api}/${input.service}/sets/green", expect: [2xx, 404], allow_private: true}
          - id: replicate
            needs: [provision]
            http: {method: POST, url: "${input.api}/${input.service}/replication", body: {from: blue, to: green}, allow_private: true}
            compensate:
              http: {method: DELETE, url: "${input.api}/${input.service}/replication", expect: [2xx, 404], allow_private: true}
          - id: in_sync
            needs: [replicate]
            gate:
              prometheus: {url: "${input.prometheus}", query: 'replication_lag_seconds{service="${input.service}"}', allow_private: true}
              condition: "value < 1.0"
              interval: 10s
              hold_for: 1m
            timeout: 6h
    - id: switch
      needs: [green]
      http: {method: PUT, url: "${input.api}/${input.service}/active", body: {set: green}, allow_private: true}
      retry: {max_attempts: 3, initial_interval: 5s, jitter: none}
      compensate:
        http: {method: PUT, url: "${input.api}/${input.service}/active", body: {set: blue}, allow_private: true}
    - id: soak
      needs: [switch]
      group:
        guard:
          gate:
            prometheus: {url: "${input.prometheus}", query: 'error_rate{service="${input.service}"}', allow_private: true}
            condition: "value < 0.01"
            interval: 30s
          breach_for: 1m
        steps:
          - id: load
            wait: {for: "${input.soak}"}
    - id: retire
      needs: [soak]
      point_of_no_return: true
      http: {method: DELETE, url: "${input.api}/${input.service}/sets/blue", expect: [2xx, 404], allow_private: true}
      retry: {max_attempts: 5, initial_interval: 30s, jitter: none}
  on_attention:
    - id: page
      http: {method: POST, url: "${input.api}/pages", body: {service: "${input.service}"}, allow_private: true}
  output: {active: green, version: "${input.version}"}
