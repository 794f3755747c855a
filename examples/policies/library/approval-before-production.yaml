# A task of the queue `deploy` begins only after an approval. An approval that can be skipped, or may fail, does not count.
api_version: quorus/v1
kind: Policy
metadata:
  name: approval-before-production
  owner: platform@example.org
  runbook: "https://runbooks.example.org/policies/approval-before-production"
spec:
  at: apply
  match: "workflow.namespace == 'prod'"
  require: "steps.all(step, !('deploy' in step.queues) || step.after_approval)"
  message: "a task of the queue deploy can begin without an approval: let it need an approval step"
  mode: enforce
