api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: green gets the traffic in stages, and blue is retired
    input: &input {namespace: catalog, image: "busybox:1.37", version: "2"}
    steps: &steps
      active: {succeed: {stdout: blue}}
      checksum: {succeed: {stdout: "5ca1\n"}}
      "stages[0].observe": {succeed: {stdout: "27\n"}}
      "stages[1].observe": {succeed: {stdout: "46\n"}}
      "stages[2].observe": {succeed: {stdout: "100\n"}}
    expect:
      status: succeeded
      order: [provision, migrate, checksum, smoke, stages, retire]
      output: {active: green, checksum: 5ca1, shares: [27, 46, 100]}
      compensations: []
  - name: a set with other prices gets no traffic
    input: *input
    steps: {<<: *steps, checksum: fail}
    expect:
      status: failed
      steps: {stages: cancelled}
      compensations: [provision]
  - name: errors under traffic give it back before the new set is deleted
    input: *input
    steps: {<<: *steps, "stages[1].observe": fail}
    expect:
      status: failed
      compensations: ["stages[1].shift", "stages[0].shift", provision]
  - name: an old set that is half deleted gets no traffic back
    input: *input
    steps: {<<: *steps, retire: fail}
    expect:
      status: needs_attention
      compensations: []
