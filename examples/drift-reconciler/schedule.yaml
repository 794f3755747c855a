# One schedule for each resource, with its desired state.
api_version: quorus/v1
kind: Schedule
metadata: {name: shop-dns}
spec:
  every: 5m
  run:
    workflow: drift-reconciler
    input:
      url: http://127.0.0.1:8099/dns/shop
      desired: {type: A, address: 192.0.2.10, ttl: 300}
