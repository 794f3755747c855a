api_version: quorus/v1
kind: Policy
metadata:
  name: workflows-have-an-owner
spec:
  at: apply # or start, or step
  require: workflow.owner != ''
  message: the workflow names no owner
  mode: dry_run # or warn, or enforce
