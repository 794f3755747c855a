# The same with a fix that is accepted, but changes nothing.
api_version: quorus/v1
kind: Stub
routes:
  - {method: GET, path: /accounts, responses: [{body: [billing, sandbox, shop]}]}
  - method: GET
    path: /accounts/shop/findings
    responses:
      - body: [{id: F-1, rule: public_bucket, critical: true}, {id: F-2, rule: old_key, critical: false}]
  - {method: GET, path: "/accounts/{name}/findings", responses: [{body: []}]}
  - {method: POST, path: "/findings/{id}/fix"}
  - {method: POST, path: /tickets, responses: [{status: 201}]}
  - {method: POST, path: /reports, responses: [{status: 202}]}
