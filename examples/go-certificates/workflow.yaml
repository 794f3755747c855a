# Gives servers new certificates: first one, and after a while the others. If one fails, all get their old ones back.
api_version: quorus/v1
kind: Workflow
metadata:
  name: rotate-certificates
  description: Rotates the TLS certificates of a group of servers.
  labels: {example: go-certificates}
spec:
  timeout: 1d
  concurrency: {key: "${input.authority}", limit: 1, on_conflict: reject}
  steps:
    - id: rotate
      task: {type: rotate-certificates}
      with: "${input}"
      retry: {max_attempts: 3, initial_interval: 200ms}
      compensate:
        task: {type: rotate-certificates.undo}
        with: "${input}"
  output: "${steps.rotate.output}"
