---
# A computed Secret, label and init container. Kubernetes leaves a `$(NAME)` that names no variable.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: computed-pod
  annotations:
    expect: '{"output": {"out": "boxes north $(HOME) a"}, "input": {"secret": "units", "note": "$(HOME) a"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: secret}, {name: shop, value: north}, {name: note}]}
  templates:
    - name: main
      metadata: {labels: {shop: "{{workflow.parameters.shop}}"}}
      # Argo leaves out the misspelt field, and a volume without a source is an empty folder.
      volumes: [{name: shared, emptyDirectory: {}}]
      initContainers:
        - name: note
          image: IMAGE
          command: [sh, -c, 'echo "$0" >/shared/note', "{{workflow.parameters.note}}"]
          mirrorVolumeMounts: true
      container:
        image: IMAGE
        command: [sh, -c, 'echo "$UNIT $SHOP" "`cat /shared/note`" >/tmp/out']
        volumeMounts: [{name: shared, mountPath: /shared}]
        env:
          - {name: UNIT, valueFrom: {secretKeyRef: {name: "{{workflow.parameters.secret}}", key: unit}}}
          - {name: SHOP, valueFrom: {fieldRef: {fieldPath: "metadata.labels['shop']"}}}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# A computed claim, with a result on it and without a `command`.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: computed-claim
  annotations:
    expect: '{"output": {"out": "on the claim"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: shop, value: north}]}
  volumes: [{name: data, persistentVolumeClaim: {claimName: "data-{{workflow.parameters.shop}}"}}]
  templates:
    - name: main
      container: {image: IMAGE, args: [cp, /data/given, /data/copy], volumeMounts: [{name: data, mountPath: /data}]}
      outputs: {parameters: [{name: out, valueFrom: {path: /data/copy}}]}
---
# A shared template mounts a volume of its workflow, whose mode is octal.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: volume-of-caller
  annotations:
    expect: '{"output": {"out": "boxes 400"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: secret, value: units}]}
  volumes: [{name: keys, secret: {secretName: "{{workflow.parameters.secret}}", defaultMode: 0400}}]
  templates:
    - name: main
      steps: [[{name: read, templateRef: {name: tools, template: read-keys}}]]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.read.outputs.parameters.out}}"}}]}
---
# A shared template has the account and the user of its workflow.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: account
  annotations:
    expect: '{"output": {"out": "robot 1000 2000"}}'
spec:
  entrypoint: main
  serviceAccountName: robot
  securityContext: {runAsUser: 1000, runAsGroup: 2000}
  templates:
    - name: main
      steps: [[{name: read, templateRef: {name: tools, template: account}}]]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.read.outputs.parameters.out}}"}}]}
---
# A template replaces a whole field of its workflow, and the other templates keep it.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: replaced
  annotations:
    expect: '{"output": {"out": "1001 0, robot 1000 2000"}}'
spec:
  entrypoint: main
  serviceAccountName: robot
  securityContext: {runAsUser: 1000, runAsGroup: 2000}
  templates:
    - name: main
      steps: [[{name: own, template: own}, {name: other, templateRef: {name: tools, template: account}}]]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.own.outputs.parameters.out}}, {{steps.other.outputs.parameters.out}}"}}]}
    - name: own
      securityContext: {runAsUser: 1001}
      container: {image: IMAGE, command: [sh, -c, 'echo $(id -u) $(id -g) >/tmp/out']}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# `templateDefaults.container`.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: defaults
  annotations:
    expect: '{"output": {"out": "all own boxes"}}'
spec:
  entrypoint: main
  templateDefaults:
    container:
      image: IMAGE
      env: [{name: A, value: all}, {name: B, value: all}, {name: UNIT, valueFrom: {secretKeyRef: {name: units, key: unit}}}]
  templates:
    - name: main
      container: {command: [sh, -c, 'echo $A $B $UNIT >/tmp/out'], env: [{name: B, value: own}]}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# Containers that share nothing.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: container-set
  annotations:
    expect: '{"output": {"out": "second"}, "logged": ["first ran"]}'
spec:
  entrypoint: main
  templates:
    - name: main
      containerSet:
        containers:
          - {name: first, image: IMAGE, command: [echo, first ran]}
          - {name: main, image: IMAGE, command: [sh, -c, echo second >/tmp/out], dependencies: [first]}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# A container without outputs keeps its hooks and probes.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: probes
  annotations:
    expect: '{"logged": ["has started"]}'
spec:
  entrypoint: main
  templates:
    - name: main
      container:
        image: IMAGE
        command: [sh, -c, 'until [ -e /tmp/started ]; do sleep 1; done; echo has started']
        lifecycle: {postStart: {exec: {command: [touch, /tmp/started]}}}
        livenessProbe: {exec: {command: ["true"]}}
---
# Kubernetes puts a variable from a Secret into an argument and into another variable. The start gives an undeclared parameter.
apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata:
  name: variables
  annotations:
    expect: '{"output": {"out": "boxes db://boxes@north/$(UNIT) $(OTHER) boxes in boxes"}, "input": {"shop": "north"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: more, value: in $(UNIT)}]}
  templates:
    - name: main
      container:
        image: IMAGE
        args: [sh, -c, 'echo "$0 $URL $*" >/tmp/out', $(UNIT), $(OTHER), $(unit), "{{workflow.parameters.more}}"]
        envFrom: [{secretRef: {name: units}}]
        terminationMessagePolicy: FallbackToLogsOnError
        env:
          - {name: UNIT, valueFrom: {secretKeyRef: {name: units, key: unit}}}
          - {name: URL, value: "db://$(UNIT)@{{workflow.parameters.shop}}/$$(UNIT)"}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
