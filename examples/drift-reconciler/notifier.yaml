# The nodes need the address of an incoming webhook of Slack in QUORUS_SECRET_SLACK_WEBHOOK.
api_version: quorus/v1
kind: Notifier
metadata: {name: drift-reconciler}
spec:
  on: [needs_attention]
  match: run.workflow == 'drift-reconciler'
  to:
    - slack: {url: '${secrets.slack_webhook}'}
