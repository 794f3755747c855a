# A tag can be moved to another image, and a digest can't. This judges the real value, also if it comes from the input.
api_version: quorus/v1
kind: Policy
metadata:
  name: pinned-images
  owner: security@example.org
  runbook: "https://runbooks.example.org/policies/pinned-images"
spec:
  at: step
  match: "run.namespace == 'prod' && type(step.with) == map && has(step.with.image)"
  require: "step.with.image.matches('@sha256:[0-9a-f]{64}$')"
  message: "the image is not pinned: name it by its digest, as in shop@sha256:..."
  mode: enforce
