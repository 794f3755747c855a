# Makes a new version of a credential, moves every consumer to it, and only then revokes the old one. The workflow passes on the number of
# the version. The consumers read its value from the vault.
api_version: quorus/v1
kind: Workflow
metadata:
  name: secret-rotation
  owner: security@example.org
  runbook: "https://runbooks.example.org/rotation"
  description: Rotates a credential without an outage.
  labels: {example: secret-rotation}
spec:
  timeout: 2d
  concurrency: {key: "${input.credential}", limit: 1, on_conflict: reject}
  defaults:
    allow_private: true
    retry: {max_attempts: 4, initial_interval: 2s, jitter: none}
  steps:
    - id: create
      description: The vault answers with the new and the previous version.
      http:
        method: POST
        url: &new "${input.vault}/credentials/${input.credential}/versions?label=${run.uid}"
        headers: &token {authorization: "Bearer ${secrets.vault_token}"}
      # If the answer was lost, the step has no output. So the label finds the new version, and 404 means that there is none.
      compensate:
        http: {method: DELETE, url: *new, headers: *token, expect: [2xx, 404]}
    - id: consumers
      needs: [create]
      for_each:
        in: "${input.consumers}"
        max_parallel: 1
        stagger: 10s
        steps:
          - id: switch_over
            http: {method: PUT, url: "${input.api}/consumers/${item}", body: {version: "${steps.create.output.body.version}"}}
            compensate:
              http: {method: PUT, url: "${input.api}/consumers/${item}", body: {version: "${steps.create.output.body.previous}"}}
          - id: verify
            needs: [switch_over]
            http: {url: "${input.api}/consumers/${item}/check"}
    - id: grace
      description: Whoever still uses the old version shows up in this time.
      needs: [consumers]
      wait: {for: "${input.grace}"}
    - id: old
      needs: [grace]
      http: {url: &old "${input.vault}/credentials/${input.credential}/versions/${steps.create.output.body.previous}", headers: *token}
    - id: revoke
      needs: [old]
      if: "steps.old.output.body.recent_uses == 0"
      point_of_no_return: true
      http: {method: DELETE, url: *old, headers: *token, expect: [2xx, 404]}   # a second attempt gets 404
  output: {version: "${steps.create.output.body.version}", revoked: "${steps.revoke.status == 'succeeded'}"}
