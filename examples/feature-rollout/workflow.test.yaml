api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: every stage soaks and the feature stays
    input: &input {feature: new-basket, percentages: [1, 10, 50, 100], soak: 6h, api: "https://api.example.org", prometheus: "https://prometheus.example.org"}
    expect:
      status: succeeded
      output: {stages: 4}
      takes: {at_least: 24h, at_most: 25h}
  - name: errors at fifty per cent switch it off for everybody
    input: *input
    steps:
      "stages[2].stage:guard": {samples: [0.001, 0.03, 0.03, 0.03, 0.03, 0.03]}
    expect:
      status: failed
      compensations: ["stages[2].turn_on", "stages[1].turn_on", "stages[0].turn_on"]
      steps: {cleanup: cancelled}
  - name: a short peak is no breach
    input: *input
    steps:
      "stages[1].stage:guard": {samples: [0.001, 0.03, 0.001]}
    expect:
      status: succeeded
  - name: a feature that may be permanent is not switched off
    input: *input
    steps:
      cleanup: fail
    expect:
      status: needs_attention
      compensations: []
