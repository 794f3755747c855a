api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: all clouds get the version
    input: &input {version: "7", primary: alpha, others: [beta, gamma], api: "https://api.example.org"}
    steps:
      primary: {after: 5m, succeed: {url: "https://alpha"}}
      cloud: {after: 4m, succeed: {url: "https://other"}}
    expect:
      status: succeeded
      output: {version: "7", clouds: 3}
      attempts: [primary, "others[0].cloud", "others[1].cloud", dns]
      takes: {at_least: 9m, at_most: 10m}
  - name: a cloud that fails takes the others back
    input: *input
    steps:
      primary: {succeed: {url: "https://alpha"}}
      "others[0].cloud": {after: 1m, succeed: {url: "https://beta"}}
      "others[1].cloud": {after: 2m, fail: QuotaExceeded}
    expect:
      status: failed
      compensations: ["others[0].cloud", primary]
  - name: a child that can't be started is a failure
    input: *input
    steps:
      primary: {refuse: {type: QuorusChildRefused, message: there is no such workflow}}
    expect:
      status: failed
      compensations: []
