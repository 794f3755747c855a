# Change this example, or paste your own definitions.
api_version: quorus/v1
kind: Workflow
metadata:
  name: example
spec:
  steps:
    - id: build
      task: {type: exec}
      with: {command: [echo, built]}
    - id: test
      needs: [build]
      task: {type: exec}
      with: {command: [echo, tested]}
      retry: {max_attempts: 3}
    - id: cool_down
      needs: [build]
      wait: {for: 5s}
    - id: deploy
      needs: [test, cool_down]
      task: {type: exec}
      with: {command: [echo, "deployed by ${run.id}"]}
      compensate:
        task: {type: exec}
        with: {command: [echo, undone]}
