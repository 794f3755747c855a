# Adds capacity before an event, and gives it back afterwards. Replicas are added in stages, because all cold caches at once would overload
# the database.
api_version: quorus/v1
kind: Workflow
metadata:
  name: autoscale-warmup
  owner: capacity@example.org
  description: Warms up a service in stages before an event, and scales it down after it.
  labels: {example: autoscale-warmup}
spec:
  timeout: 3d
  defaults:
    allow_private: true
    retry: {max_attempts: 5, initial_interval: 5s, jitter: none}
  steps:
    - id: lead_time
      wait: {until: "${input.warm_at}"}
    - id: stages
      needs: [lead_time]
      for_each:
        in: "${input.stages}"
        max_parallel: 1
        stagger: 20s
        steps:
          - id: scale_up
            http: {method: PUT, url: "${input.api}/services/${input.service}/replicas", body: {replicas: "${item}"}}
          - id: ready
            needs: [scale_up]
            gate:
              http: {url: "${input.api}/services/${input.service}", value: response.body.ready}
              condition: "value >= item"
              interval: 5s
            timeout: 10m
          - id: fill_caches
            needs: [ready]
            http: {method: POST, url: "${input.api}/services/${input.service}/caches/fill"}
      compensate:
        http: &normal {method: PUT, url: "${input.api}/services/${input.service}/replicas", body: {replicas: "${input.normal}"}}
    - id: fast
      needs: [stages]
      gate:
        prometheus: {url: "${input.prometheus}", query: 'latency_p99_seconds{service="${input.service}"}'}
        condition: "value < 0.25"
        fail_if: "value > 5.0"
        interval: 5s
        hold_for: 15s
      timeout: 30m
    - id: event
      needs: [fast]
      wait: {for: "${input.lasts}"}
    - id: scale_down
      needs: [event]
      http: *normal
