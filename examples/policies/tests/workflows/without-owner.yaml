# Has a timeout, but no owner.
api_version: quorus/v1
kind: Workflow
metadata: {name: without-owner, namespace: prod}
spec:
  timeout: 1h
  steps:
    - {id: report, task: {type: report}}
