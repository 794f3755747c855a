---
# A library. Its last template is refused, and the others are still used.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: tools
  namespace: default
spec:
  templates:
    - name: echo
      inputs: {parameters: [{name: text}]}
      container: {image: IMAGE, command: [sh, -c, 'printf %s "$TEXT" >/tmp/out'], env: [{name: TEXT, value: "{{inputs.parameters.text}}"}]}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
    - name: read-keys
      container:
        image: IMAGE
        command: [sh, -c, 'echo $(cat /keys/unit) $(stat -Lc %a /keys/unit) >/tmp/out']
        volumeMounts: [{name: keys, mountPath: /keys}]
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
    - name: account
      container:
        image: IMAGE
        command: [sh, -c, 'test -s /var/run/secrets/kubernetes.io/serviceaccount/token && echo $ACCOUNT $(id -u) $(id -g) >/tmp/out']
        env: [{name: ACCOUNT, valueFrom: {fieldRef: {fieldPath: spec.serviceAccountName}}}]
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
    - name: cat
      inputs: {artifacts: [{name: file, path: /data/file}]}
      container: {image: IMAGE, args: [sh, -c, 'cat $(find /data/file -type f | sort) >/tmp/out']}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
    - {name: server, daemon: true, container: {image: IMAGE}}
