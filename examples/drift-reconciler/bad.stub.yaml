# A DNS entry that another program changes back after each fix.
api_version: quorus/v1
kind: Stub
routes:
  - {method: GET, path: /dns/shop, responses: [{body: {id: 7, type: A, address: 192.0.2.99, ttl: 300}}]}
  - {method: PUT, path: /dns/shop, responses: [{status: 204}]}
