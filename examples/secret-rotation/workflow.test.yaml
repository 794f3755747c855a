api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: consumers are moved one after the other, then the old version is revoked
    input: &input {credential: orders-db, consumers: [orders, reports], grace: 24h, vault: "https://vault.example.org", api: "https://api.example.org"}
    steps:
      create: &created {succeed: {status: 201, body: {version: 8, previous: 7}}}
      old: {succeed: {status: 200, body: {recent_uses: 0}}}
    expect:
      status: succeeded
      output: {version: 8, revoked: true}
      attempts:
        - create
        - "consumers[0].switch_over"
        - "consumers[0].verify"
        - "consumers[1].switch_over"
        - "consumers[1].verify"
        - old
        - revoke
      takes: {at_least: 24h, at_most: 25h}
  - name: a consumer that fails brings all back to the old version
    input: *input
    steps:
      create: *created
      "consumers[1].verify": {fail: {type: QuorusHttpStatus, message: "503"}}
    expect:
      status: failed
      steps: {"consumers[1].verify": {status: failed, attempts: 4}, revoke: cancelled}
      compensations: ["consumers[1].switch_over", "consumers[0].switch_over", create]
  - name: a new version is deleted even if the vault's answer was lost
    input: *input
    steps:
      create: fail
    expect:
      status: failed
      compensations: [create]
  - name: an old version in use is kept
    input: *input
    steps:
      create: *created
      old: {succeed: {status: 200, body: {recent_uses: 3}}}
    expect:
      status: succeeded
      output: {revoked: false}
      steps: {revoke: {status: skipped, skip: if}}
