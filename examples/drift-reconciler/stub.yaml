# A DNS entry that was changed by hand. From the second request on, it is right.
api_version: quorus/v1
kind: Stub
routes:
  - method: GET
    path: /dns/shop
    responses:
      - body: {id: 7, type: A, address: 192.0.2.99, ttl: 300}
      - body: {id: 7, type: A, address: 192.0.2.10, ttl: 300}
  - {method: PUT, path: /dns/shop, responses: [{status: 204}]}
