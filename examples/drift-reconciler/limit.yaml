# A fix that does not last is not repeated for ever.
api_version: quorus/v1
kind: Limit
metadata: {name: drift-fixes}
spec:
  key: "${input.url}"
  budget: {unit: quorus.attempts, limit: 3, per: hour, on_exceeded: fail}
