# Waits are durable: they go on while nodes die, and a node that comes back late ends them at once.
#
#   quorus try examples/timers.yaml --input '{"delay": "3s", "not_before": "2026-01-01T00:00:00Z"}'
api_version: quorus/v1
kind: Workflow
metadata:
  name: timers
  description: Three ways to wait.
spec:
  timeout: 1d
  steps:
    - id: fixed
      wait: {for: 2s}
    - id: as_told
      description: The length comes with the input.
      wait: {for: "${input.delay}"}
    - id: until_then
      description: A time in the past ends the wait at once.
      wait: {until: "${input.not_before}"}
    - id: summary
      needs: [fixed, as_told, until_then]
      set: {waited: ["2s", "${input.delay}", "until ${input.not_before}"]}
  output: "${steps.summary.output}"
