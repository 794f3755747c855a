# yaml-language-server: $schema=./quorus.schema.json
api_version: quorus/v1
kind: Workflow
metadata:
  name: NAME
  description: Greets somebody. `quorus explain step` lists what a step can do.
spec:
  input_schema:
    type: object
    properties:
      name: {type: string, default: world}
  defaults:
    exec: {interpreter: bash}   # a script stops at a failed line or pipe; see `quorus explain exec`
  sequential: true              # each step waits for the one before it; without this, only `needs` makes it wait
  steps:
    - id: greet
      task: {type: exec}
      with:
        command: [echo, "hello ${input.name}"]
      retry: {max_attempts: 3}
    - id: shout
      task: {type: exec}
      with:
        command: tr a-z A-Z
        stdin: "${steps.greet.output.stdout}"
  output: "${steps.shout.output.stdout.trim()}"
