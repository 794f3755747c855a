# Somebody is responsible for each workflow, and no run lasts for ever.
api_version: quorus/v1
kind: Policy
metadata:
  name: owner-and-timeout
  owner: platform@example.org
  runbook: "https://runbooks.example.org/policies/owner-and-timeout"
spec:
  at: apply
  match: "workflow.namespace == 'prod'"
  require: "workflow.owner != '' && has(workflow.timeout)"
  message: "the workflow needs metadata.owner and spec.timeout"
  mode: enforce
