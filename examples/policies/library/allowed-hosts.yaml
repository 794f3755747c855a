# `http`, `emit` and `gate` steps call only the company's own hosts. This judges the real host, also if it comes from the input.
# It does not judge where an allowed host redirects a request to.
api_version: quorus/v1
kind: Policy
metadata:
  name: allowed-hosts
  owner: security@example.org
  runbook: "https://runbooks.example.org/policies/allowed-hosts"
spec:
  at: step
  match: "run.namespace == 'prod'"
  require: "step.hosts.all(host, host == 'example.org' || host.endsWith('.example.org'))"
  message: "the step calls a host outside of example.org"
  mode: enforce
