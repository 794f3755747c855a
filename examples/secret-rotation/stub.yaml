api_version: quorus/v1
kind: Stub
routes:
  - {method: POST, path: "/credentials/{name}/versions", responses: [{status: 201, body: {version: 8, previous: 7}}]}
  - {method: DELETE, path: "/credentials/{name}/versions", responses: [{status: 204}]}
  - {method: GET, path: "/credentials/{name}/versions/7", responses: [{body: {recent_uses: 0}}]}
  - {method: DELETE, path: "/credentials/{name}/versions/{version}", responses: [{status: 204}]}
  - {method: PUT, path: "/consumers/{name}"}
  - {method: GET, path: "/consumers/{name}/check", responses: [{status: 503}, {body: {ok: true}}]}
