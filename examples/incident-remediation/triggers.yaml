# Alertmanager sends its notifications to both triggers. The nodes need the variable ALERT_TOKEN.
api_version: quorus/v1
kind: Trigger
metadata: {name: alert-firing}
spec:
  format: alertmanager
  auth: {bearer: {env: ALERT_TOKEN}}
  filter: event.alert.status == 'firing'
  start:
    workflow: incident-remediation
    run_id: "incident-${event.alert.fingerprint}"
    on_conflict: use_existing
    input: {service: "${event.alert.labels.service}", api: "http://127.0.0.1:8099", prometheus: "http://127.0.0.1:8099"}
---
api_version: quorus/v1
kind: Trigger
metadata: {name: alert-resolved}
spec:
  format: alertmanager
  auth: {bearer: {env: ALERT_TOKEN}}
  filter: event.alert.status == 'resolved'
  signal: {run_id: "incident-${event.alert.fingerprint}", name: resolved}
