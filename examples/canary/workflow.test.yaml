api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: a canary as good as the baseline is promoted
    input: &input {service: payments, version: "2.1.0", api: "https://api.example.org", prometheus: "https://prometheus.example.org"}
    steps:
      compare: {samples: [null, {baseline: 0.01, canary: 0.02}, {baseline: 0.01, canary: 0.011}]}
    expect:
      status: succeeded
      attempts: [start, "rollout:guard", shift, compare, promote]
      output: {version: "2.1.0"}
      takes: {at_least: 5m30s, at_most: 6m}
  - name: a canary whose metric goes bad is rolled back
    input: *input
    steps:
      compare: {samples: [{baseline: 0.01, canary: 0.011}, {baseline: 0.01, canary: 0.09}]}
    expect:
      status: failed
      failure: {type: QuorusGateFailed}
      compensations: [shift, start]
      steps: {promote: cancelled}
  - name: the guard ends a canary that breaks the bound
    input: *input
    steps:
      "rollout:guard": {samples: [0.01, 0.01, 0.2]}
      compare: {samples: [{baseline: 0.2, canary: 0.2}, {baseline: 0.01, canary: 0.012}]}
    expect:
      status: failed
      failure: {type: QuorusGuardBreached}
      compensations: [shift, start]
      takes: {at_most: 2m}
  - name: a canary without data is not promoted
    input: *input
    steps:
      compare: {samples: [null]}
    expect:
      status: failed
      compensations: [shift, start]
      takes: {at_least: 30m}
  - name: a promotion that fails waits for a person
    input: *input
    steps:
      compare: {samples: [{baseline: 0.01, canary: 0.011}]}
      promote: fail
    expect:
      status: needs_attention
      compensations: []
