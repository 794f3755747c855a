# The same with a service that is far too slow.
api_version: quorus/v1
kind: Stub
routes:
  - {method: PUT, path: "/services/{name}/replicas", responses: [{status: 202}]}
  - {method: GET, path: "/services/{name}", responses: [{body: {ready: 4}}, {body: {ready: 6}}, {body: {ready: 8}}]}
  - {method: POST, path: "/services/{name}/caches/fill"}
prometheus:
  - {query: latency_p99_seconds, values: [1.5, 9.0]}
