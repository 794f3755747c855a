api_version: quorus/v1
kind: Workflow
metadata:
  name: renew-certificate
  owner: security@example.org
  runbook: "https://runbooks.example.org/certificates"
  description: Renews the certificate of a domain. After a failure, the run waits for a person.
  labels: {team: security, manual_minutes: "20"}
spec:
  on_failure: hold
  input_schema:
    type: object
    required: [domain]
    properties:
      domain: {type: string, title: Domain}
      outage: {type: boolean, title: Outage, default: false, description: The authority refuses the first two attempts}
  steps:
    - id: request
      task: {type: exec}
      with: {command: 'sleep 0.2; echo "made a key and a request for ${input.domain}"'}
      compensate: {task: {type: exec}, with: {command: echo deleted the key}}
    - id: issue
      needs: [request]
      task: {type: exec}
      retry: {max_attempts: 2, initial_interval: 500ms}
      with:
        command: |
          echo "asking ca.example.org for ${input.domain}"
          sleep 0.4
          if [ "${input.outage}" = true ] && [ "$QUORUS_ATTEMPT" -le 2 ]; then
            printf '\033[31merror\033[0m: 503, the authority is down for maintenance\n' >&2
            exit 1
          fi
          printf '\033[32missued\033[0m, valid for 90 days\n'
    - id: install
      needs: [issue]
      task: {type: exec}
      with: {command: "sleep 0.3; echo reloaded 4 load balancers"}
