api_version: quorus/v1
kind: Template
metadata:
  name: kubectl-apply
  namespace: quorus
  description: Applies objects to Kubernetes, and waits until they are ready; the worker needs kubectl
spec:
  input_schema:
    required: [manifest]
    additionalProperties: false
    properties:
      manifest: {type: [object, string], description: "one object, a `List`, or a text in YAML"}
      namespace: {type: string, default: "", description: "the namespace of the objects; default: that of the context"}
      context: {type: string, default: "", description: "a context of the worker's kubeconfig"}
      wait_for:
        type: string
        default: rollout
        description: "`rollout` waits for Deployments, StatefulSets and DaemonSets, and `nothing` does not wait. Else a `--for` of `kubectl wait`, such as condition=Complete"
      wait_seconds: {type: integer, minimum: 1, maximum: 3000, default: 300, description: how long each wait may take}
  steps:
    - id: apply
      task: {type: exec}
      with:
        stdin: "${input.manifest}"
        command:
          - kubectl
          - "--context=${input.context}"
          - "--namespace=${input.namespace}"
          - apply
          - --filename=-
          - '--output=go-template={{if eq .kind "List"}}{{range .items}}{{template "one" .}}{{end}}{{else}}{{template "one" .}}{{end}}{{define "one"}}{{.kind}} {{.apiVersion}} {{or .metadata.namespace ""}} {{.metadata.name}}{{"\n"}}{{end}}'
    - id: objects
      needs: [apply]
      set: "${steps.apply.output.stdout.lines().map(line, line.split(' ', 4)).map(part, {'kind': part[0], 'api_version': part[1], 'namespace': part[2], 'name': part[3]})}"
    - id: wait
      needs: [objects]
      if: input.wait_for != 'nothing'
      for_each:
        in: "${steps.objects.output.filter(one, input.wait_for != 'rollout' || (one.api_version == 'apps/v1' && one.kind in ['Deployment', 'StatefulSet', 'DaemonSet']))}"
        steps:
          - id: ready
            task: {type: exec}
            read_only: true
            retry: {max_attempts: 1}
            with:
              command: >-
                ${['kubectl', '--context=' + input.context, '--namespace=' + item.namespace]
                + (input.wait_for == 'rollout' ? ['rollout', 'status'] : ['wait', '--for=' + input.wait_for])
                + ['--timeout=' + string(input.wait_seconds) + 's',
                item.kind + (item.api_version.contains('/') ? '.' + item.api_version.split('/')[0] : '') + '/' + item.name]}
  output: {objects: "${steps.objects.output}"}
