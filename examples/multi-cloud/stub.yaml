api_version: quorus/v1
kind: Stub
routes:
  - {method: POST, path: "/{cloud}/deployments", responses: [{status: 201, delay: 300ms}]}
  - {method: DELETE, path: "/{cloud}/deployments/{version}", responses: [{status: 204}]}
  - {method: GET, path: "/{cloud}/health", responses: [{status: 503, times: 1}, {body: {ok: true}}]}
  - {method: PUT, path: /dns}
  - {method: DELETE, path: "/dns/{version}", responses: [{status: 204}]}
