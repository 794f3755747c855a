# The same with a tracker that refuses the ticket.
api_version: quorus/v1
kind: Stub
routes:
  - {method: GET, path: "/{what}", responses: [{body: {}}]}
  - {method: POST, path: /tickets, responses: [{status: 403}]}
  - {method: POST, path: /reminders, responses: [{status: 202}]}
