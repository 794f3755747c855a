api_version: quorus/v1
kind: Policy
metadata: {name: no-prereleases, owner: security@example.org, runbook: "https://runbooks.example.org/prereleases"}
spec:
  at: step
  match: "run.workflow == 'release' && step.id == 'migrate' && input.environment == 'production'"
  require: "!input.version.contains('-')"
  message: a pre-release must not change the database of production
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: runs-have-a-ticket, owner: security@example.org}
spec:
  at: start
  match: "run.workflow == 'patch-hosts'"
  require: "has(run.labels.ticket)"
  message: the run has no label with its ticket
  mode: dry_run
---
api_version: quorus/v1
kind: Slo
metadata: {name: release-success, owner: payments@example.org, runbook: "https://runbooks.example.org/release"}
spec: {workflows: [release], objective: 75, window: 7d}
---
api_version: quorus/v1
kind: Slo
metadata: {name: sync-success, owner: data@example.org}
spec: {workflows: [sync-orders], objective: 99, window: 7d}
---
api_version: quorus/v1
kind: Limit
metadata: {name: team-budgets, description: Each team has a budget for the month.}
spec:
  match: "has(run.labels.team)"
  key: "${run.labels.team}"
  budget: {unit: usd, limit: 500, per: month}
