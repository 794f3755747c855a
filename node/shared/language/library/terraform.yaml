api_version: quorus/v1
kind: Template
metadata:
  name: terraform
  namespace: quorus
  description: Plans with Terraform or OpenTofu, asks for an approval, and applies exactly that plan
spec:
  input_schema:
    required: [folder, approvers]
    additionalProperties: false
    properties:
      folder: {type: string, minLength: 1, description: "the folder of the configuration, at the same path on each worker"}
      approvers: {type: array, minItems: 1, items: {type: string}, description: "the roles that may approve, without expressions"}
      variables: {type: object, default: {}, description: "input variables by name, secrets included"}
      program: {enum: [terraform, tofu], default: terraform, description: "`tofu` for OpenTofu"}
      approve_within: {type: string, default: 24h, description: how long the approval may take}
  steps:
    - id: plan
      # After SIGTERM, Terraform still has to write its state and release the lock.
      task: {type: exec, cancel_grace: 5m}
      read_only: true
      with:
        stop_on_error: true
        workdir: "${input.folder}"
        env: {TF_IN_AUTOMATION: "1", PROGRAM: "${input.program}"}
        stdin: "${input.variables}"
        command: |
          # The worker removes this folder, also after a signal.
          variables=$QUORUS_IN/given.tfvars.json shown=$QUORUS_IN/shown
          (umask 077; cat >"$variables")
          "$PROGRAM" init -input=false -no-color -var-file="$variables" >&2
          code=0
          "$PROGRAM" plan -input=false -no-color -lock-timeout=5m -detailed-exitcode -var-file="$variables" -out="$QUORUS_OUT/plan" >&2 || code=$?
          case $code in 0) echo false ;; 2) echo true ;; *) exit $code ;; esac >"$QUORUS_RESULTS/changes"
          # A plan lacks its ephemeral variables, and OpenTofu would apply their defaults.
          ! grep -Eqs 'ephemeral"?[[:space:]]*[=:][[:space:]]*"?true' ./*.tf ./*.tf.json ./*.tofu ./*.tofu.json || echo true >"$QUORUS_RESULTS/needs_variables"
          if ! "$PROGRAM" show -no-color "$QUORUS_OUT/plan" >"$shown" 2>"$shown-errors"; then
            [ "$PROGRAM" = tofu ] || { cat "$shown-errors" >&2; exit 1; }
            # The key of an encrypted plan can depend on variables.
            "$PROGRAM" show -no-color -var-file="$variables" "$QUORUS_OUT/plan" >"$shown"
            echo true >"$QUORUS_RESULTS/needs_variables"
          fi
          sed -n '/^Plan: /p' "$shown" >"$QUORUS_RESULTS/summary"
          cat "$shown"
        allow_truncated: true
        results: {changes: {json: true}, summary: {}, needs_variables: {json: true, default: false}}
        files: {out: [plan]}
    - id: approve
      needs: [plan]
      if: steps.plan.output.results.changes
      description: |-
        Apply this plan in ${input.folder}? ${steps.plan.output.results.summary}
        ${size(steps.plan.output.stdout) > 9000 ? 'It is too long for this page. The log of the step before has all of it.' : steps.plan.output.stdout}
      approval: {approvers: ["${input.approvers}"]}
      timeout: "${input.approve_within}"
    - id: apply
      needs: [{step: approve, accept: [succeeded]}]
      task: {type: exec, on_crash: fail, cancel_grace: 5m}
      # A plan that was applied in part is stale, so another attempt would only hide the first error.
      retry: {max_attempts: 1}
      with:
        stop_on_error: true
        workdir: "${input.folder}"
        env: {TF_IN_AUTOMATION: "1", PROGRAM: "${input.program}"}
        stdin: "${input.variables}"
        command: |
          variables=$QUORUS_IN/given.tfvars.json
          (umask 077; cat >"$variables")
          "$PROGRAM" init -input=false -no-color -var-file="$variables" >&2
          # Only if the plan needs them: older programs refuse all variables here, and newer ones those that have changed since the plan.
          [ "${steps.plan.output.results.?needs_variables.orValue(false)}" = false ] || set -- -var-file="$variables"
          "$PROGRAM" apply -input=false -no-color -lock-timeout=5m "$@" "$QUORUS_IN/plan"
        files: {in: {plan: "${steps.plan.output.files.plan}"}}
  output: {changed: "${steps.plan.output.results.changes}", summary: "${steps.plan.output.results.summary}"}
