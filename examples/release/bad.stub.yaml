# The same with a service that never comes up.
api_version: quorus/v1
kind: Stub
routes:
  - {method: POST, path: "/services/{name}/deploy", responses: [{body: {deployed: true}}]}
  - {method: POST, path: "/services/{name}/rollback", responses: [{body: {rolled_back: true}}]}
  - {method: GET, path: /services/orders/health, responses: [{status: 503}]}
  - {method: GET, path: "/services/{name}/health", responses: [{body: {ok: true}}]}
  - {method: POST, path: /notifications, responses: [{status: 202}]}
