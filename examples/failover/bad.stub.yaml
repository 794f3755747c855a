# The same with traffic that can't be moved after the promotion.
api_version: quorus/v1
kind: Stub
routes:
  - {method: POST, path: "/{cluster}/primary/fence"}
  - {method: POST, path: "/{cluster}/primary/unfence"}
  - {method: POST, path: "/{cluster}/replica/promote", responses: [{body: {promoted: true}}]}
  - {method: PUT, path: "/{cluster}/endpoint", responses: [{status: 503}]}
  - {method: POST, path: /pages, responses: [{status: 202}]}
prometheus:
  - {query: replication_lag_bytes, values: [0]}
