# Reverts edits by hand, and finds pushes whose webhook was lost.
api_version: quorus/v1
kind: Schedule
metadata: {name: git-sync, namespace: sync}
spec:
  every: 5m
  run: {workflow: git-sync}
