api_version: quorus/v1
kind: Stub
routes:
  - {method: POST, path: /deployments, responses: [{body: {deployed: true}}]}
