# A release of several services behind one schema migration. After a failure, the services are rolled back, and then the schema.
api_version: quorus/v1
kind: Workflow
metadata:
  name: release
  owner: platform@example.org
  runbook: "https://runbooks.example.org/release"
  description: Asks people before production, migrates the schema, and deploys every service.
  labels: {example: release}
spec:
  input_schema:
    type: object
    required: [version, environment, database, api, services]
    properties:
      version: {type: string, pattern: '^[0-9]+\.[0-9]+\.[0-9]+$'}
      environment: {type: string}
      database: {type: string}
      api: {type: string}
      services: {type: array, items: {type: string}}
  timeout: 8h
  compensation_timeout: 2h
  retention: 30d
  # Two releases of one environment would undo each other.
  concurrency: {key: "${input.environment}", limit: 1, on_conflict: queue, max_wait: 1h}
  defaults:
    allow_private: true
    task: {queue: deploy}
    retry: {max_attempts: 3, initial_interval: 2s, jitter: none}
  steps:
    - id: sign_off
      description: "Release ${input.version} to production?"
      if: "input.environment == 'production'"
      approval: {approvers: [release_managers], required: 1, exclude_starter: true}
      timeout: 4h
    - id: migrate
      needs: [sign_off]
      if: "steps.sign_off.status in ['succeeded', 'skipped']"   # outside of production, nobody is asked
      task: {type: exec}
      with: {command: [sh, examples/release/migrate.sh, up, "${input.database}", "${input.version}", "${run.uid}"]}
      compensate:
        task: {type: exec}
        with: {command: [sh, examples/release/migrate.sh, down, "${input.database}", "${input.version}", "${run.uid}"]}
    - id: services
      needs: [migrate]
      for_each:
        in: "${input.services}"
        max_parallel: 1
        steps:
          - id: before
            http: {url: "${input.api}/services/${item}"}
          - id: deploy
            needs: [before]
            http: {method: POST, url: "${input.api}/services/${item}/deploy", body: {version: "${input.version}"}}
            # This also runs if the deployment failed without an effect. So it names the version, instead of going one back.
            compensate:
              http: {method: POST, url: "${input.api}/services/${item}/deploy", body: {version: "${steps.before.output.body.version}"}}
          - id: smoke
            needs: [deploy]
            http: {url: "${input.api}/services/${item}/health"}
  finally:
    - id: notify
      http: {method: POST, url: "${input.api}/notifications", body: {status: "${run.status}", version: "${input.version}"}}
  output: {version: "${input.version}", deployed: "${steps.services.output.succeeded}"}
