# The same with a service that never comes up.
api_version: quorus/v1
kind: Stub
routes:
  - {method: GET, path: "/services/{name}", responses: [{body: {version: "1.3.0"}}]}
  - {method: POST, path: "/services/{name}/deploy", responses: [{body: {deployed: true}}]}
  - {method: GET, path: /services/orders/health, responses: [{status: 503}]}
  - {method: GET, path: "/services/{name}/health", responses: [{body: {ok: true}}]}
  - {method: POST, path: /notifications, responses: [{status: 202}]}
