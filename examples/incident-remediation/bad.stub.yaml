# The same with a service that can't be restarted.
api_version: quorus/v1
kind: Stub
routes:
  - {method: GET, path: "/services/{name}/diagnosis", responses: [{body: {cause: memory}}]}
  - {method: POST, path: "/services/{name}/restart", responses: [{status: 503}]}
  - {method: POST, path: "/services/{name}/rollback", responses: [{status: 202}]}
  - {method: POST, path: /pages, responses: [{status: 202}]}
prometheus:
  - {query: error_rate, values: [0.2]}
