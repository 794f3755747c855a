api_version: quorus/v1
kind: Template
metadata:
  name: kubectl
  namespace: quorus
  description: Creates, changes, reads or deletes objects of Kubernetes, and waits for their state; the worker needs kubectl
spec:
  input_schema:
    required: [action]
    additionalProperties: false
    properties:
      action: {enum: [create, apply, replace, patch, get, delete], description: the command of kubectl}
      manifest: {type: [object, array, string], default: "", description: "one object, a `List`, a patch, or a text in YAML"}
      file: {type: [object, "null"], default: null, description: a file of an earlier step that has the manifest}
      arguments: {type: array, items: {type: string}, default: [], description: "further arguments of kubectl, such as [job, report]"}
      patch_type: {enum: [strategic, merge, json], default: strategic, description: the kind of a patch}
      namespace: {type: string, default: "", description: "the namespace of the objects; default: that of the context or the pod"}
      context: {type: string, default: "", description: "a context of the worker's kubeconfig"}
      until: {type: string, default: "", description: "a condition that each object must meet, such as status.succeeded > 0"}
      fail_if: {type: string, default: "", description: a condition that ends the wait with a failure}
      within: {type: string, default: 1h, description: how long the wait may take}
      values: {type: object, additionalProperties: {type: string}, default: {}, description: "JSONPaths of kubectl or JSON Pointers by name, read at the end"}
      image: {type: string, default: "", description: "an image of Quorus, to run in a pod or a container; default: a worker for commands"}
      profiles: {type: array, default: [], description: the profiles of that pod or container}
  steps:
    - id: act
      # A second `create` or `patch` could have a second effect.
      task: {type: exec, on_crash: fail}
      retry: {max_attempts: 1}
      errors:
        - {if: error.details.exit_code == 2, type: InvalidInput, retryable: false}
        - {if: error.details.exit_code == 4, type: ObjectMissing}
      with:
        command: [quorus, worker, template, kubectl]
        stdin:
          action: "${input.action}"
          manifest: "${input.manifest}"
          arguments: "${input.arguments}"
          patch_type: "${input.patch_type}"
          namespace: "${input.namespace}"
          context: "${input.context}"
          until: "${input.until}"
          fail_if: "${input.fail_if}"
          values: "${input.values}"
        files: "${input.?file.orValue(null) == null ? null : {'in': {'manifest': input.file}}}"
        results: {objects: {json: true}, object: {json: true}, values: {json: true}}
    # Only one of these runs. A race passes on its output without reading it, so that may be encrypted.
    - id: end
      needs: [act]
      group:
        race: true
        steps:
          - id: wait
            if: input.until != '' || input.fail_if != ''
            task: {type: exec}
            read_only: true
            timeout: "${input.within}"
            attempt_timeout: 30d
            retry: {max_attempts: 10, non_retryable: [ExitCode, ObjectFailed, ObjectMissing]}
            errors:
              - {if: error.details.exit_code == 2, type: InvalidInput, retryable: false}
              - {if: error.details.exit_code == 3, type: ObjectFailed}
              - {if: error.details.exit_code == 4, type: ObjectMissing}
            with:
              command: [quorus, worker, template, kubectl]
              stdin:
                objects: "${steps.act.output.results.objects}"
                context: "${input.context}"
                until: "${input.until}"
                fail_if: "${input.fail_if}"
                values: "${input.values}"
              results: {objects: {json: true}, object: {json: true}, values: {json: true}}
          - {id: done, if: "input.until == '' && input.fail_if == ''", set: {results: "${steps.act.output.results}"}}
  output: "${steps.end.output.output.results}"
