# The same with a feature that hurts.
api_version: quorus/v1
kind: Stub
routes:
  - {method: PUT, path: "/features/{name}"}
  - {method: POST, path: "/features/{name}/permanent"}
prometheus:
  - {query: errors, values: [0.001, 0.001, 0.001, 0.001, 0.001, 0.4]}
