api_version: quorus/v1
kind: Workflow
metadata: {name: release-api, namespace: default, labels: {team: payments}, owner: payments@example.org, runbook: "https://runbooks.example.org/release"}
spec:
  input_schema: {type: object, required: [version, service, environment, prometheus, regions], properties: {version: {type: string}, service: {type: string}, environment: {type: string}, prometheus: {type: string}, regions: {type: array, items: {type: string}}}}
  timeout: 8h                     # forward part; compensation has compensation_timeout
  retention: 30d
  on_failure: compensate          # compensate | hold
  concurrency: {key: "${input.service}", limit: 1, on_conflict: queue, max_wait: 1h}   # queue | reject | replace
  steps:
    - id: migrate
      task: {type: db.migrate, queue: deploy}
      with: {version: "${input.version}"}
      retry: {max_attempts: 5, initial_interval: 1s, backoff_coefficient: 2, max_interval: 1m, jitter: full, non_retryable: [SchemaConflict]}
      attempt_timeout: 10m         # one lease, start to end
      heartbeat_timeout: 30s
      compensate: {task: {type: db.rollback, queue: deploy}, with: {version: "${self.with.version}", checkpoint: "${self.checkpoint}"}}
    - id: canary
      needs: [migrate]
      group:
        guard: {gate: {prometheus: {url: "${input.prometheus}", query: 'sum(rate(http_errors_total[1m]))'}, condition: "value < 0.05", interval: 15s}}   # a breach fails the group
        steps:
          - id: shift
            task: {type: traffic.shift, queue: deploy}
            with: {percent: 5}
            compensate: {task: {type: traffic.shift, queue: deploy}, with: {percent: 0}}
          - id: healthy
            needs: [shift]
            gate: {prometheus: {url: "${input.prometheus}", query: 'sum(rate(http_errors_total[1m]))'}, condition: "value < 0.01", interval: 15s, hold_for: 5m}
            timeout: 20m
    - id: sign_off
      needs: [canary]
      if: "input.environment == 'production'"
      approval: {approvers: [release_managers], required: 1, exclude_starter: true}
      timeout: 4h
    - id: regions
      needs: [sign_off]
      if: "steps.sign_off.status in ['succeeded', 'skipped']"   # outside of production, nobody is asked
      for_each: {in: "${input.regions}", max_parallel: 2, stagger: 30s, max_failures: 0, steps: [{id: deploy, task: {type: deploy.region, queue: deploy}, with: {region: "${item}"}}]}
  finally:
    - id: notify
      http: {method: POST, url: "https://hooks.example.org/release", body: {status: "${run.status}"}}
