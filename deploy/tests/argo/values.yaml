---
# Results, files and Secrets pass between pods.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: stock
  annotations:
    expect: '{"input": {"shop": "$(id)"}, "output": {"lines": "[\"$(id)/1 boxes\",\"$(id)/b boxes\"]", "strict": "Failed"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: shop, value: north}]}
  templates:
    - name: main
      dag:
        tasks:
          - {name: list, template: list}
          - {name: strict, template: strict}
          - name: count
            depends: list && (strict.Succeeded || strict.Failed)
            template: count
            withParam: "{{tasks.list.outputs.result}}"
            arguments:
              parameters: [{name: shelf, value: "{{item.shelf}}"}]
              artifacts: [{name: tool, from: "{{tasks.list.outputs.artifacts.tool}}"}]
      outputs:
        parameters:
          - {name: lines, valueFrom: {parameter: "{{tasks.count.outputs.parameters.line}}"}}
          - {name: strict, valueFrom: {parameter: "{{tasks.strict.status}}"}}
    - name: list
      script:
        image: IMAGE
        command: [sh]
        source: |
          echo 'this is no part of the result' >&2
          printf '#!/bin/sh\necho "$1 $UNIT"' >/tool
          echo '[{"shelf": 1}, {"shelf": "b"}]'
      outputs: {artifacts: [{name: tool, path: /tool}]}
    - name: strict
      script: {image: IMAGE, command: [sh], source: "set -e; false; touch /made"}
      outputs: {artifacts: [{name: made, path: /made}]}
    - name: count
      inputs:
        parameters: [{name: shelf}]
        artifacts: [{name: tool, path: /opt/tools/count, mode: 0755}, {name: absent, path: /absent, optional: true}]
      container:
        image: IMAGE
        command: [sh, -c]
        args: ['test ! -e /absent && /opt/tools/count "{{workflow.parameters.shop}}/{{inputs.parameters.shelf}}" >/line']
        env: [{name: UNIT, valueFrom: {secretKeyRef: {name: units, key: unit}}}]
      outputs: {parameters: [{name: line, valueFrom: {path: /line}}]}
---
# A start sets arguments and inputs, and a default reads another input.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: inputs
  annotations:
    expect: '{"output": {"out": "true staging a.bak"}, "input": {"dry_run": "true", "target": "staging", "file": "a"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: dry-run, value: "false"}]}
  templates:
    - name: main
      inputs:
        parameters: [{name: target, default: production}, {name: file, description: any}, {name: backup, value: "{{inputs.parameters.file}}.bak"}]
      container:
        image: IMAGE
        command: [sh, -c, "echo {{workflow.parameters.dry-run}} {{inputs.parameters.target}} {{inputs.parameters.backup}} >/tmp/out"]
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# Sprig, `jsonpath`, `%` and a map.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: expressions
  annotations:
    expect: '{"output": {"out": "v1.2 b 1 {\"a\":\"7\"}"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: tag, value: " v1.2.tgz "}, {name: list, value: '{"all": [{"id": "a"}, {"id": "b"}]}'}, {name: n, value: "7"}]}
  templates:
    - name: main
      steps:
        - - name: echo
            templateRef: {name: tools, template: echo}
            arguments:
              parameters:
                - name: text
                  value: >-
                    {{=sprig.trimSuffix('.tgz', sprig.trim(workflow.parameters.tag))}}
                    {{=jsonpath(workflow.parameters.list, '$.all[1].id')}}
                    {{=asInt(workflow.parameters.n) % 3}}
                    {{=toJson({a: workflow.parameters.n})}}
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.echo.outputs.parameters.out}}"}}]}
---
# The list of all parameters.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: all-parameters
  annotations:
    expect: '{"output": {"out": "[{\"name\":\"a\",\"value\":\"1\"},{\"name\":\"b-c\",\"value\":\"x\"}]"}, "input": {"b_c": "x"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: a, value: "1"}, {name: b-c}]}
  templates:
    - name: main
      steps: [[{name: echo, templateRef: {name: tools, template: echo}, arguments: {parameters: [{name: text, value: "{{workflow.parameters}}"}]}}]]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.echo.outputs.parameters.out}}"}}]}
---
# An output with `value`, and the name of a pod in an input.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: scratch
  annotations:
    expect: '{"output": {"out": "2 distinct"}}'
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - [{name: write, template: write, withItems: [a, b]}]
        - [{name: count, template: count, arguments: {parameters: [{name: places, value: "{{steps.write.outputs.parameters.place}}"}]}}]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.count.outputs.parameters.out}}"}}]}
    - name: write
      inputs: {parameters: [{name: place, value: "scratch/{{pod.name}}"}]}
      container: {image: IMAGE, command: [echo, "{{inputs.parameters.place}}"]}
      outputs: {parameters: [{name: place, value: "{{inputs.parameters.place}}"}]}
    - name: count
      inputs: {parameters: [{name: places}]}
      container:
        image: IMAGE
        command: [sh, -c, 'echo $(echo "$PLACES" | grep -o "scratch/[a-z0-9-]*" | sort -u | wc -l) distinct >/tmp/out']
        env: [{name: PLACES, value: "{{inputs.parameters.places}}"}]
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# A value at the beginning of a command is code.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: pasted
  annotations:
    expect: '{"status": "failed"}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: line, value: echo checking && false}]}
  templates:
    - name: main
      script: {image: IMAGE, command: [sh], source: "if true; then {{workflow.parameters.line}}; fi"}
---
# A false `when` skips a loop whose list is empty text.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: skipped
  annotations:
    expect: '{"output": {"out": "went on"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: items, value: ""}]}
  templates:
    - name: main
      steps:
        - - name: each
            templateRef: {name: tools, template: echo}
            arguments: {parameters: [{name: text, value: "{{item}}"}]}
            when: "'{{workflow.parameters.items}}' != ''"
            withParam: "{{workflow.parameters.items}}"
        - [{name: after, templateRef: {name: tools, template: echo}, arguments: {parameters: [{name: text, value: went on}]}}]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.after.outputs.parameters.out}}"}}]}
---
# A request with a condition, and a file with an address.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: request
  annotations:
    expect: '{"output": {"out": "served"}}'
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - [{name: absent, template: absent}]
        - [{name: cat, templateRef: {name: tools, template: cat}, arguments: {artifacts: [{name: file, http: {url: "SERVER/page.txt"}}]}}]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.cat.outputs.parameters.out}}"}}]}
    - {name: absent, http: {url: SERVER/absent, successCondition: response.statusCode == 404}}
