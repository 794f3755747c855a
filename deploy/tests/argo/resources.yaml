---
# A Job is created and waited for.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: job
  annotations:
    expect: '{"output": {"out": "1", "kind": "Job", "absent": "null", "command": "[\"true\"]"}}'
spec:
  entrypoint: main
  serviceAccountName: robot
  templates:
    - name: main
      resource:
        action: create
        setOwnerReference: true
        successCondition: status.succeeded > 0
        failureCondition: status.failed > 0
        manifest: |
          apiVersion: batch/v1
          kind: Job
          metadata: {generateName: good-}
          spec:
            backoffLimit: 0
            template: {spec: {restartPolicy: Never, containers: [{name: main, image: IMAGE, command: ["true"]}]}}
      outputs:
        parameters:
          - {name: out, valueFrom: {jsonPath: "{.status.succeeded}"}}
          - {name: kind, valueFrom: {jqFilter: .kind}}
          - {name: absent, valueFrom: {jqFilter: .status.failed}}
          - {name: command, valueFrom: {jqFilter: ".spec.template.spec.containers[0].command"}}
---
# A Job fails, and the retry creates a second one.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: failed-job
  annotations:
    expect: '{"status": "failed", "logged": ["meets `fail_if`"]}'
spec:
  entrypoint: main
  templates:
    - name: main
      serviceAccountName: robot
      retryStrategy: {limit: 1}
      resource:
        action: create
        successCondition: status.succeeded > 0
        failureCondition: status.failed > 0, status.phase in (Failed, Error)
        manifest: |
          apiVersion: batch/v1
          kind: Job
          metadata: {generateName: bad-}
          spec:
            backoffLimit: 0
            template: {spec: {restartPolicy: Never, containers: [{name: main, image: IMAGE, command: ["false"]}]}}
---
# The other actions, with a manifest from a file and with flags.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: settings
  annotations:
    expect: '{"output": {"out": "1 north, gone"}}'
spec:
  entrypoint: main
  serviceAccountName: robot
  arguments: {parameters: [{name: shop, value: north}]}
  templates:
    - name: main
      steps:
        - [{name: write, template: write}]
        - [{name: apply, template: apply, arguments: {artifacts: [{name: manifest, from: "{{steps.write.outputs.artifacts.manifest}}"}]}}]
        - [{name: patch, template: patch}]
        - [{name: delete, template: delete}]
        - [{name: get, template: get}]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.patch.outputs.parameters.out}}, {{steps.get.outputs.parameters.out}}"}}]}
    - name: write
      script:
        image: IMAGE
        command: [sh]
        source: |
          echo '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"a": "1"}}' >/tmp/manifest
      outputs: {artifacts: [{name: manifest, path: /tmp/manifest}]}
    - name: apply
      inputs: {artifacts: [{name: manifest, path: /tmp/manifest}]}
      resource: {action: apply, manifestFrom: {artifact: {name: manifest}}}
    - name: patch
      resource: {action: patch, mergeStrategy: merge, flags: [configmap, settings], manifest: "data: {b: {{workflow.parameters.shop}}}"}
      outputs: {parameters: [{name: out, valueFrom: {jsonPath: "{.data.a} {.data.b}"}}]}
    - {name: delete, resource: {action: delete, flags: [configmap, settings]}}
    - name: get
      resource: {action: get, flags: [configmap, settings, --ignore-not-found]}
      outputs: {parameters: [{name: out, valueFrom: {jsonPath: "{.data.a}", default: gone}}]}
---
# Without an account, kubectl has the rights of the namespace's default one.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: forbidden
  annotations:
    expect: '{"status": "failed", "logged": [":default\" cannot get"]}'
spec:
  entrypoint: main
  templates: [{name: main, resource: {action: get, flags: [secret, units]}}]
---
# A manifest and an output have the same name of the pod.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: named-after-pod
  annotations:
    expect: '{"output": {"out": "found"}}'
spec:
  entrypoint: main
  serviceAccountName: robot
  templates:
    - name: main
      steps:
        - [{name: create, template: create}]
        - [{name: get, template: get, arguments: {parameters: [{name: name, value: "{{steps.create.outputs.parameters.name}}"}]}}]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.get.outputs.parameters.out}}"}}]}
    - name: create
      resource: {action: create, manifest: "{apiVersion: v1, kind: ConfigMap, metadata: {name: 'of-{{pod.name}}'}, data: {a: found}}"}
      outputs: {parameters: [{name: name, value: "of-{{pod.name}}"}]}
    - name: get
      inputs: {parameters: [{name: name}]}
      resource: {action: get, flags: [configmap, "{{inputs.parameters.name}}"]}
      outputs: {parameters: [{name: out, valueFrom: {jsonPath: "{.data.a}"}}]}
