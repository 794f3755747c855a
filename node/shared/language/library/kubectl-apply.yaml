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
        env:
          CONTEXT: "${input.context}"
          NAMESPACE: "${input.namespace}"
          FORMAT: 'go-template={{if eq .kind "List"}}{{range .items}}{{template "one" .}}{{end}}{{else}}{{template "one" .}}{{end}}{{define "one"}}{{.kind}} {{.apiVersion}} {{or .metadata.namespace ""}} {{.metadata.name}}{{"\n"}}{{end}}'
        command: |
          if ! command -v kubectl >/dev/null; then
            echo '{"type": "CommandNotFound", "retryable": false, "nothing_done": true}' >"$QUORUS_FAILURE"
            echo 'error: kubectl was not found on this worker' >&2
            exit 127
          fi
          manifest=$(cat; echo .)
          call() { printf %s "$${manifest%.}" | kubectl --context="$CONTEXT" --namespace="$NAMESPACE" "$@" --filename=-; }
          messages=$(mktemp) || exit
          trap 'rm -f "$messages"' EXIT
          objects=$(call apply --output="$FORMAT" 2>"$messages")
          code=$?
          # The annotation in which kubectl repeats an object may have 256 KiB. The server applies a larger one, and then only the server
          # knows which of its fields to remove.
          operations='metadata.managedFields[?(@.manager=="kubectl")].operation'
          if grep -q 'metadata.annotations: Too long' "$messages" || {
            grep -q 'is missing the kubectl.kubernetes.io/last-applied' "$messages" &&
              call get --output="jsonpath={.$operations}{.items[*].$operations}" | grep -q Apply
          }; then
            objects=$(call apply --output="$FORMAT" --server-side --force-conflicts 2>"$messages")
            code=$?
          fi
          sed 's/cannot use generate name with apply/&; use quorus\/kubectl with `action: create`/' "$messages" >&2
          printf '%s\n' "$objects" | tee "$QUORUS_RESULTS/objects"
          exit $code
        results: {objects: {}}
    - id: objects
      needs: [apply]
      set: "${steps.apply.output.results.objects.lines().map(line, line.split(' ', 4)).map(part, {'kind': part[0], 'api_version': part[1], 'namespace': part[2], 'name': part[3]})}"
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
              env:
                CONTEXT: "${input.context}"
                NAMESPACE: "${item.namespace}"
                OBJECT: "${item.kind + (item.api_version.contains('/') ? '.' + item.api_version.split('/')[0] : '') + '/' + item.name}"
                WAIT_FOR: "${input.wait_for}"
                WAIT_SECONDS: "${input.wait_seconds}"
              command: |
                set -- --context="$CONTEXT" --namespace="$NAMESPACE" "$OBJECT"
                [ "$WAIT_FOR" != rollout ] || exec kubectl rollout status "$@" --timeout="$WAIT_SECONDS"s
                case $OBJECT:$WAIT_FOR in
                  Job.batch/*:condition=[Cc]omplete | Job.batch/*:condition=[Cc]omplete=[Tt]rue) ;;
                  *) exec kubectl wait "$@" --for="$WAIT_FOR" --timeout="$WAIT_SECONDS"s ;;
                esac
                # A Job that has failed never completes, and kubectl waits for only one condition.
                end=$(($(date +%s) + WAIT_SECONDS))
                until why=$(kubectl wait "$@" --for="$WAIT_FOR" --timeout=2s 2>&1); do
                  state=$(kubectl get "$@" --output='jsonpath={range .status.conditions[?(@.type=="Failed")]}{.status} {.message}{end}')
                  case $state in True*) echo "error: $OBJECT has failed: $${state#True }" >&2; exit 1 ;; esac
                  case $why in *'timed out'*) [ "$(date +%s)" -ge $end ] || continue ;; esac
                  printf '%s\n' "$why" >&2
                  exit 1
                done
                printf '%s\n' "$why"
  output: {objects: "${steps.objects.output}"}
