# Budgets, notifiers and other policies rely on these labels of a run. So only the workflow may set them.
api_version: quorus/v1
kind: Policy
metadata:
  name: fixed-labels
  owner: platform@example.org
  runbook: "https://runbooks.example.org/policies/fixed-labels"
spec:
  at: start
  match: "run.namespace == 'prod'"
  require: "['team', 'environment'].all(name, run.labels[?name].orValue('') == workflow.labels[?name].orValue(''))"
  message: "a start must not set or change the labels team and environment"
  mode: enforce
