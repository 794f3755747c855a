# Starts a sync for each webhook to /hooks/sync/git-sync. The nodes need its secret in GIT_SYNC_HOOK_SECRET.
#
# A run always applies the newest commit of the branch. So it needs nothing of the event, and a repeated or late one does no harm.
api_version: quorus/v1
kind: Trigger
metadata: {name: git-sync, namespace: sync}
spec:
  auth: {signature: [{env: GIT_SYNC_HOOK_SECRET}]}
  start: {workflow: git-sync, input: {}}
