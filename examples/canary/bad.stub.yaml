# The same with a canary that goes bad after a while.
api_version: quorus/v1
kind: Stub
routes:
  - {method: POST, path: "/services/{name}/canary", responses: [{status: 201}]}
  - {method: DELETE, path: "/services/{name}/canary", responses: [{status: 204}]}
  - {method: PUT, path: "/services/{name}/traffic"}
  - {method: POST, path: "/services/{name}/promote"}
prometheus:
  - {query: 'track="stable"', values: [0.01]}
  - {query: 'track="canary"', values: [0.011, 0.012, 0.09]}
