api_version: quorus/v1
kind: Stub
routes:
  - {method: POST, path: /snapshots/logs, responses: [{status: 410}]}   # the logs have expired
  - {method: POST, path: /snapshots/metrics, responses: [{status: 202}]}
  - {method: POST, path: /tickets, responses: [{status: 201, body: {id: OPS-42}}]}
  - {method: POST, path: /reminders, responses: [{status: 202}]}
