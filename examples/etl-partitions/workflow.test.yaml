api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: all partitions are loaded side by side
    input_file: input.json
    attempt_takes: 1m
    steps: &commands
      extract: {succeed: {files: {orders: a file}}}
      transform: {succeed: {files: {sums: a file}}}
      publish: {succeed: {json: 4}}
    expect:
      status: succeeded
      output: {loaded: 4, failed: 0, rows: 4}
      takes: {at_least: 5m, at_most: 6m}
  - name: one bad partition of four is tolerated
    input_file: input.json
    steps:
      <<: *commands
      "partitions[1].transform": fail
    expect:
      status: succeeded
      output: {loaded: 3, failed: 1}
      steps: {"partitions[1].transform": failed, publish: succeeded}
  - name: after two bad partitions nothing is published
    input_file: input.json
    steps:
      <<: *commands
      "partitions[0].transform": fail
      "partitions[2].transform": fail
    expect:
      status: failed
      compensations: [staging]
      steps: {publish: cancelled}
  - name: a publication that fails keeps the staged rows, and waits for a person
    input_file: input.json
    steps:
      <<: *commands
      publish: fail
    expect:
      status: needs_attention
      compensations: []
  - name: a lost worker is not a failure
    input_file: input.json
    steps:
      <<: *commands
      "partitions[0].load": [{after: 30s, abandon: the node was replaced}, succeed]
    expect:
      status: succeeded
      steps: {"partitions[0].load": {status: succeeded, attempts: 2}}
