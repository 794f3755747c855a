# A feature for one per cent, ten, fifty, all: each stage watched by a guard, and off again for everybody when it hurts.
api_version: quorus/v1
kind: Workflow
metadata:
  name: feature-rollout
  owner: growth@example.org
  description: Switches a feature on in stages.
  labels: {example: feature-rollout}
spec:
  timeout: 14d
  concurrency: {key: "${input.feature}", limit: 1, on_conflict: reject}
  defaults:
    allow_private: true
    retry: {max_attempts: 3, initial_interval: 5s, jitter: none}
  steps:
    - id: stages
      for_each:
        in: "${input.percentages}"
        max_parallel: 1
        steps:
          - id: stage
            group:
              guard:
                gate:
                  prometheus: {url: "${input.prometheus}", query: 'errors{feature="${input.feature}"}'}
                  condition: "value < 0.02"
                  interval: 5s
                breach_for: 10s
              steps:
                - id: turn_on
                  http: {method: PUT, url: "${input.api}/features/${input.feature}", body: {percent: "${item}"}}
                  compensate:
                    http: {method: PUT, url: "${input.api}/features/${input.feature}", body: {percent: 0}}
                - id: watch
                  needs: [turn_on]
                  wait: {for: "${input.soak}"}
    - id: cleanup
      needs: [stages]
      point_of_no_return: true   # a permanent feature can't be turned off
      http: {method: POST, url: "${input.api}/features/${input.feature}/permanent"}
  output: {feature: "${input.feature}", stages: "${steps.stages.output.succeeded}"}
