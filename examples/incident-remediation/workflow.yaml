# An alert starts a run. It restarts the service, unless that was done too often. It asks a person before a rollback, and pages the team if
# nothing helps.
api_version: quorus/v1
kind: Workflow
metadata:
  name: incident-remediation
  owner: sre@example.org
  runbook: "https://runbooks.example.org/remediation"
  description: Diagnoses an alert, restarts or rolls back, and escalates.
  labels: {example: incident-remediation}
spec:
  timeout: 4h
  # Two remediations of one service would disturb each other.
  concurrency: {key: "${input.service}", limit: 1, on_conflict: reject}
  signals: {resolved: {type: object}}
  defaults:
    allow_private: true
    retry: {max_attempts: 3, initial_interval: 5s, jitter: none}
  steps:
    - id: diagnose
      http: {url: "${input.api}/services/${input.service}/diagnosis"}
    - id: restart
      needs: [diagnose]
      if: "steps.diagnose.output.body.cause != 'bad_release'"
      continue_on_error: true
      group:
        steps:
          - id: do_restart
            http: {method: POST, url: "${input.api}/services/${input.service}/restart", on_crash: retry}
            limits: [restarts]
            retry: {max_attempts: 1}
          - id: restarted
            needs: [do_restart]
            gate:
              prometheus: {url: "${input.prometheus}", query: 'error_rate{service="${input.service}"}'}
              condition: "value < 0.01"
              interval: 5s
              hold_for: 15s
            timeout: 10m
    - id: rollback
      needs: [restart]
      if: "steps.restart.status != 'succeeded'"
      group:
        steps:
          - id: allowed
            description: "Roll ${input.service} back? The diagnosis is ${steps.diagnose.output.body.cause}."
            approval: {approvers: [on_call], required: 1}
            timeout: 15m
          - id: do_rollback
            needs: [allowed]
            http: {method: POST, url: "${input.api}/services/${input.service}/rollback"}
    - id: all_clear
      description: Alertmanager's resolved notification comes in as a signal.
      needs: [rollback]
      signal: {name: resolved}
      timeout: 1h
    - id: escalate
      needs: [all_clear]
      run_on: failure
      http: {method: POST, url: "${input.api}/pages", body: {service: "${input.service}", team: platform}}
  output: {restarted: "${steps.restart.status}", rolled_back: "${steps.rollback.status}"}
