# A release of several services behind one schema migration. Whatever fails, everything that was changed is changed back, the schema last.
api_version: quorus/v1
kind: Workflow
metadata:
  name: release
  owner: platform@example.org
  runbook: "https://runbooks.example.org/release"
  description: Migrates the schema, deploys every service, and asks people before production.
  labels: {example: release}
spec:
  input_schema:
    type: object
    required: [version, environment, api, services]
    properties:
      version: {type: string}
      environment: {type: string}
      api: {type: string}
      services: {type: array, items: {type: string}}
  timeout: 8h
  compensation_timeout: 2h
  retention: 30d
  # Two releases of one environment would undo each other.
  concurrency: {key: "${input.environment}", limit: 1, on_conflict: queue, max_wait: 1h}
  steps:
    - id: migrate
      description: Forward migrations can be undone until the services use them.
      task: {type: exec, queue: deploy}
      with: {command: [echo, "migrate to ${input.version}"], env: {VERSION: "${input.version}"}}
      retry: {max_attempts: 5, initial_interval: 1s, backoff_coefficient: 2, max_interval: 1m, jitter: none, non_retryable: [SchemaConflict]}
      attempt_timeout: 10m
      compensate:
        task: {type: exec, queue: deploy}
        with: {command: [echo, "roll back ${input.version}"], env: {VERSION: "${input.version}"}}
    - id: sign_off
      needs: [migrate]
      if: "input.environment == 'production'"
      approval: {approvers: [release_managers], required: 1, exclude_starter: true}
      timeout: 4h
    - id: services
      needs: [sign_off]
      if: "steps.sign_off.status in ['succeeded', 'skipped']"   # outside of production, nobody is asked
      for_each:
        in: "${input.services}"
        max_parallel: 1
        max_failures: 0
        steps:
          - id: deploy
            http:
              method: POST
              url: "${input.api}/services/${item}/deploy"
              body: {version: "${input.version}"}
              allow_private: true
            retry: {max_attempts: 3, initial_interval: 2s, jitter: none}
            compensate:
              http: {method: POST, url: "${input.api}/services/${item}/rollback", allow_private: true}
          - id: smoke
            needs: [deploy]
            http: {url: "${input.api}/services/${item}/health", allow_private: true}
            retry: {max_attempts: 2, initial_interval: 5s, jitter: none}
    - id: summary
      needs: [services]
      set: {version: "${input.version}", deployed: "${steps.services.output.succeeded}"}
  finally:
    - id: notify
      http:
        method: POST
        url: "${input.api}/notifications"
        body: {status: "${run.status}", version: "${input.version}"}
        allow_private: true
  output: "${steps.summary.output}"
