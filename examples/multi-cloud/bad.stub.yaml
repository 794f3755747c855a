# The same with a cloud that takes nothing.
api_version: quorus/v1
kind: Stub
routes:
  - {method: POST, path: /gamma/deployments, responses: [{status: 503}]}
  - {method: POST, path: "/{cloud}/deployments", responses: [{status: 201}]}
  - {method: DELETE, path: "/{cloud}/deployments/{version}", responses: [{status: 204}]}
  - {method: GET, path: "/{cloud}/health", responses: [{body: {ok: true}}]}
  - {method: PUT, path: /dns}
  - {method: DELETE, path: "/dns/{version}", responses: [{status: 204}]}
