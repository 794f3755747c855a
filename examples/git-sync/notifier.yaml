# The nodes need the address of an incoming webhook of Slack in QUORUS_SECRET_SLACK_WEBHOOK.
api_version: quorus/v1
kind: Notifier
metadata: {name: git-sync}
spec:
  on: [failed, missing]
  match: run.namespace == 'sync' && run.workflow == 'git-sync'
  # A sync fails again and again until it is repaired. For PagerDuty, that is one alert.
  group_by: workflow
  to:
    - slack: {url: '${secrets.slack_webhook}'}
