# The smallest workflow: one command.
#
#   quorus try examples/hello.yaml --input '{"name": "world"}'
api_version: quorus/v1
kind: Workflow
metadata:
  name: hello
  description: Says hello.
spec:
  steps:
    - id: greet
      task: {type: exec}
      with:
        command: [echo, "hello ${input.name}"]
  output: "${steps.greet.output.stdout}"
