---
# The name of the pod, the number of the retry, and a retry for one exit code.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: pod-name
  annotations:
    expect: '{"output": {"out": "retry 1 same"}}'
spec:
  entrypoint: main
  templates:
    - name: main
      retryStrategy: {limit: 2, expression: "asInt(lastRetry.exitCode) == 75"}
      container:
        image: IMAGE
        command: [sh, -c, '[ {{retries}} = 1 ] || exit 75; [ {{pod.name}} = $(hostname) ] && echo retry {{retries}} same >/tmp/out']
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# Both steps would succeed at their first retry. A failed step still has its outputs.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: never-retry
  annotations:
    expect: '{"output": {"out": "Failed 3 partial Failed"}}'
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - - {name: never, template: never, continueOn: {failed: true}}
          - {name: other, template: other, continueOn: {failed: true}}
        - [{name: echo, templateRef: {name: tools, template: echo}, arguments: {parameters: [{name: text, value: "{{steps.never.status}} {{steps.never.exitCode}} {{steps.never.outputs.parameters.out}} {{steps.other.status}}"}]}}]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.echo.outputs.parameters.out}}"}}]}
    - name: never
      retryStrategy: {limit: 2, expression: "false"}
      container: {image: IMAGE, command: [sh, -c, 'echo partial >/tmp/out; [ {{retries}} = 1 ] || exit 3']}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
    - name: other
      retryStrategy: {limit: 2, expression: "asInt(lastRetry.exitCode) == 75"}
      container: {image: IMAGE, command: [sh, -c, '[ {{retries}} = 1 ]']}
---
# Hooks for a failure.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: hooks
  annotations:
    expect: '{"status": "failed", "logged": ["hook of the step", "hook of the workflow"], "not_logged": ["wrong hook"]}'
spec:
  entrypoint: main
  hooks:
    failed: {expression: workflow.status == "Failed", template: say, arguments: {parameters: [{name: text, value: hook of the workflow}]}}
  templates:
    - name: main
      steps:
        - - name: fail
            template: fail
            hooks:
              bad: {expression: steps.fail.status == "Failed", template: say, arguments: {parameters: [{name: text, value: hook of the step}]}}
              good: {expression: steps.fail.status == "Succeeded", template: say, arguments: {parameters: [{name: text, value: wrong hook}]}}
    - {name: fail, container: {image: IMAGE, command: ["false"]}}
    - {name: say, inputs: {parameters: [{name: text}]}, container: {image: IMAGE, command: [echo, "{{inputs.parameters.text}}"]}}
