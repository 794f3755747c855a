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
          variables=$(mktemp -d); trap 'rm -rf "$variables"' EXIT
          cat >"$variables/given.tfvars.json"
          "$PROGRAM" init -input=false -no-color >&2
          code=0
          "$PROGRAM" plan -input=false -no-color -lock-timeout=5m -detailed-exitcode -var-file="$variables/given.tfvars.json" -out="$QUORUS_OUT/plan" >&2 || code=$?
          case $code in 0) echo false ;; 2) echo true ;; *) exit $code ;; esac >"$QUORUS_RESULTS/changes"
          "$PROGRAM" show -no-color "$QUORUS_OUT/plan" >"$variables/shown"
          sed -n '/^Plan: /p' "$variables/shown" >"$QUORUS_RESULTS/summary"
          cat "$variables/shown"
        allow_truncated: true
        results: {changes: {json: true}, summary: {}}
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
        command: |
          "$PROGRAM" init -input=false -no-color >&2
          "$PROGRAM" apply -input=false -no-color -lock-timeout=5m "$QUORUS_IN/plan"
        files: {in: {plan: "${steps.plan.output.files.plan}"}}
  output: {changed: "${steps.plan.output.results.changes}", summary: "${steps.plan.output.results.summary}"}
