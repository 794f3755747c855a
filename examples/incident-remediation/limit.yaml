# A service is restarted twice in a row, and then at most every 30 minutes. The limit counts across all runs.
api_version: quorus/v1
kind: Limit
metadata: {name: restarts}
spec:
  key: "${input.service}"
  rate: {count: 2, per: 1h}
  on_exceeded: fail
