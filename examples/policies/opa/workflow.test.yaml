api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: what OPA allows is deployed
    input: &input {environment: production, image: "registry.example.org/shop:7"}
    steps:
      ask: {succeed: {status: 200, body: {result: true}}}
    expect: {status: succeeded, attempts: [ask, deploy]}
  - name: what OPA refuses is not deployed
    input: *input
    steps:
      ask: {succeed: {status: 200, body: {result: false}}}
    expect: {status: failed, failure: {type: NotAllowed}, attempts: [ask]}
  - name: an undefined rule allows nothing
    input: *input
    steps:
      ask: {succeed: {status: 200, body: {}}}
    expect: {status: failed, failure: {type: NotAllowed}, attempts: [ask]}
  - name: without an answer nothing is deployed
    input: *input
    steps:
      ask: fail
    expect: {status: failed, attempts: [ask, ask]}
