# Keeps a JSON resource of an HTTP service as it should be: docs/git-and-drift.md
api_version: quorus/v1
kind: Workflow
metadata:
  name: drift-reconciler
  description: Reads a resource, compares it with the desired state, and writes that back if they differ.
spec:
  input_schema:
    type: object
    required: [url, desired]
    properties:
      url: {type: string}
      desired: {type: object}
    additionalProperties: false
  concurrency: {key: "${input.url}"}
  # A run that needs attention stays active, so its schedule skips until a person has looked.
  on_failure: hold
  retention: 7d
  defaults: {allow_private: true}
  steps:
    - id: read
      http: {url: "${input.url}"}
      read_only: true
      retry: {max_attempts: 8, initial_interval: 2s}
    - id: drift
      needs: [read]
      labels: {sli: drift}
      set: "${diff(input.desired, steps.read.output.body)}"
    - id: fix
      needs: [drift]
      if: "size(steps.drift.output) > 0"
      http: {method: PUT, url: "${input.url}", body: "${input.desired}"}
      limits: [drift-fixes]
  output: "${steps.drift.output}"
