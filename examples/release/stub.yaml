api_version: quorus/v1
kind: Stub
routes:
  - {method: GET, path: "/services/{name}", responses: [{body: {version: "1.3.0"}}]}
  - {method: POST, path: "/services/{name}/deploy", responses: [{delay: 500ms, body: {deployed: true}}]}
  - {method: GET, path: "/services/{name}/health", responses: [{status: 503, times: 1}, {body: {ok: true}}]}
  - {method: POST, path: /notifications, responses: [{status: 202}]}
