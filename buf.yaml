# The contract is proto/proto; `make verify` lints it where buf can be had, and compares it with what was released.
version: v2
modules:
  - path: proto/proto
lint:
  use:
    - STANDARD
    - COMMENTS
breaking:
  # Users write these messages as YAML: a renamed field breaks them.
  use:
    - WIRE_JSON
