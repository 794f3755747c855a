api_version: quorus/v1
kind: Stub
routes:
  - {method: GET, path: /logs, responses: [{status: 410}]}   # the logs have expired
  - {method: GET, path: /metrics, responses: [{body: {error_rate: [0.01, 0.4]}}]}
  - {method: POST, path: /tickets, responses: [{status: 201, body: {id: OPS-42}}]}
  - {method: PUT, path: "/tickets/{id}/attachments/{name}", responses: [{status: 201}]}
  - {method: POST, path: /reminders, responses: [{status: 202}]}
