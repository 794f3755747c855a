# The server with the originals gets two requests at a time, from all runs together.
api_version: quorus/v1
kind: Limit
metadata: {name: image-source}
spec:
  key: "${input.source}"
  concurrency: 2
---
# When the workers' time has cost this much, further images wait for the next day.
api_version: quorus/v1
kind: Limit
metadata: {name: image-costs}
spec:
  match: "run.workflow == 'image-fan-out'"
  budget: {unit: usd, limit: 20, per: day}
