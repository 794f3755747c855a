# Makes a replica the primary. Until the promotion everything can be taken back; from its first attempt on, nothing is: then only people
# decide, and they are called.
api_version: quorus/v1
kind: Workflow
metadata:
  name: failover
  owner: databases@example.org
  runbook: "https://runbooks.example.org/failover"
  description: Fences the old primary, waits for the replica, promotes it and moves the traffic.
  labels: {example: failover}
spec:
  timeout: 2h
  concurrency: {key: "${input.cluster}", limit: 1, on_conflict: reject}
  defaults:
    allow_private: true
    retry: {max_attempts: 3, initial_interval: 5s, jitter: none}
  steps:
    - id: fence
      description: The old primary takes no writes any more.
      http: {method: POST, url: "${input.api}/${input.cluster}/primary/fence"}
      retry: {max_attempts: 5, initial_interval: 2s, jitter: none}
      compensate:
        http: {method: POST, url: "${input.api}/${input.cluster}/primary/unfence"}
    - id: caught_up
      needs: [fence]
      gate:
        prometheus: {url: "${input.prometheus}", query: 'max(replication_lag_bytes{cluster="${input.cluster}"})'}
        condition: "value == 0.0"
        interval: 5s
        hold_for: 10s
      timeout: 10m
    - id: promote
      needs: [caught_up]
      point_of_no_return: true
      http: {method: POST, url: "${input.api}/${input.cluster}/replica/promote"}
    - id: move_traffic
      needs: [promote]
      http: {method: PUT, url: "${input.api}/${input.cluster}/endpoint", body: {primary: replica}}
  on_attention:
    - id: page
      http: {method: POST, url: "${input.api}/pages", body: {cluster: "${input.cluster}", runbook: failover}}
  output: {cluster: "${input.cluster}", primary: replica}
