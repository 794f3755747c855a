api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: every service is deployed after a sign-off
    input: &input {version: "1.4.0", environment: production, database: shop.db, api: "https://api.example.org", services: [accounts, orders]}
    steps:
      migrate: [{after: 5s, fail: ExitCode}, {after: 20s, succeed: {exit_code: 0}}]
      before: &before {succeed: {status: 200, body: {version: "1.3.0"}}}
      deploy: {after: 30s, succeed: {status: 200}}
    actions:
      - {approve: {step: sign_off, by: ann, roles: [release_managers], reason: looks good}}
    expect:
      status: succeeded
      attempts:
        - migrate
        - migrate
        - "services[0].before"
        - "services[0].deploy"
        - "services[0].smoke"
        - "services[1].before"
        - "services[1].deploy"
        - "services[1].smoke"
        - notify
      compensations: []
      output: {version: "1.4.0", deployed: 2}
      takes: {at_least: 80s, at_most: 2m}
  - name: a service that does not come up takes everything back
    input: {<<: *input, environment: staging, services: [accounts, orders, payments]}
    steps:
      before: *before
      "services[1].smoke": {fail: {type: QuorusHttpStatus, message: "503", nothing_done: true}}
    expect:
      status: failed
      steps: {sign_off: {status: skipped, skip: if}, notify: succeeded}
      compensations: ["services[1].deploy", "services[0].deploy", migrate]
  - name: without a sign-off nothing is changed
    input: *input
    expect:
      status: failed
      failure: {type: QuorusStepTimeout}
      attempts: [notify]
      takes: {at_least: 4h, at_most: 5h}
  - name: a rejection ends it
    input: *input
    actions:
      - {reject: {step: sign_off, by: ann, roles: [release_managers], reason: not on a Friday}}
    expect:
      status: failed
      attempts: [notify]
  - name: a person without the role can't sign off
    input: *input
    actions:
      - {during: sign_off, approve: {step: sign_off, by: eve, roles: [developers]}, refused: release_managers}
    expect:
      status: failed
