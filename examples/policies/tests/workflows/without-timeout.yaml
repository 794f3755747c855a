# Has an owner, but no timeout.
api_version: quorus/v1
kind: Workflow
metadata: {name: without-timeout, namespace: prod, owner: shop@example.org}
spec:
  steps:
    - {id: report, task: {type: report}}
