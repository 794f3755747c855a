# Has an approval, but the input can skip it.
api_version: quorus/v1
kind: Workflow
metadata: {name: hotfix, namespace: prod, owner: shop@example.org}
spec:
  timeout: 8h
  steps:
    - {id: sign_off, if: "!input.urgent", approval: {approvers: [release_managers]}}
    - {id: deploy, needs: [{step: sign_off, accept: [succeeded, skipped]}], task: {type: deploy, queue: deploy}}
