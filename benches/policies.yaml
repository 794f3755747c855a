# Ten policies that judge each step of `quorus bench chain`, and allow it. docs/performance.md has what they cost.
api_version: quorus/v1
kind: Policy
metadata: {name: own-queue}
spec:
  at: step
  match: "step.kind == 'task'"
  require: "!(step.queue in ['admin', 'billing'])"
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: known-types}
spec:
  at: step
  match: "step.kind == 'task'"
  require: "step.type.matches('^[a-z][a-z0-9._-]*$')"
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: pinned-images}
spec:
  at: step
  match: "step.kind == 'task'"
  require: "!has(step.with.image) || step.with.image.contains('@sha256:')"
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: not-privileged}
spec:
  at: step
  match: "step.kind == 'task'"
  require: "!has(step.with.privileged)"
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: allowed-hosts}
spec:
  at: step
  match: "step.role == 'body'"
  require: "step.hosts.all(host, host.endsWith('.example.org'))"
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: no-test-labels}
spec:
  at: step
  match: "run.namespace == 'default'"
  require: "!('test-only' in run.labels)"
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: shallow}
spec:
  at: step
  match: "run.namespace == 'default'"
  require: "run.depth < 10"
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: named-starter}
spec:
  at: step
  match: "run.namespace == 'default'"
  require: "caller.subject != 'nobody'"
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: no-trial-ids}
spec:
  at: step
  match: "run.namespace == 'default'"
  require: "!run.id.startsWith('trial-')"
  mode: enforce
---
api_version: quorus/v1
kind: Policy
metadata: {name: no-freeze}
spec:
  at: step
  match: "run.namespace == 'default'"
  require: "now < timestamp('2100-01-01T00:00:00Z')"
  mode: enforce
