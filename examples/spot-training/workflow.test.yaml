api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: preempted twice, trained all the same
    input_file: input.json
    steps:
      dataset: &dataset {succeed: {stdout: "0.1 0.9 1\n"}}
      train:
        - {after: 2h, release: 4}
        - {after: 1h, checkpoint: 6, abandon: the machine was taken away}
        - {after: 3h, succeed: &model {stdout: '{"accuracy": 0.94}', json: {accuracy: 0.94}}}
    expect:
      status: succeeded
      output: {accuracy: 0.94}
      steps: {train: {status: succeeded, attempts: 3}}
      compensations: []
  - name: too many preemptions move it to machines that stay
    input_file: input.json
    steps:
      dataset: *dataset
      train:
        - {after: 10m, release: 1}
        - {after: 10m, release: 2}
        - {after: 10m, release: 3}
        - {after: 10m, release: 4}
        - {after: 3h, succeed: *model}
    expect:
      status: succeeded
      steps: {train: {status: succeeded, attempts: 5, queue: on_demand}}
  - name: without a spot machine it does not wait long
    input_file: input.json
    steps:
      dataset: *dataset
      train: [no_worker, {after: 3h, succeed: *model}]
    expect:
      status: succeeded
      steps: {train: {status: succeeded, queue: on_demand}}
      takes: {at_least: 3h2m, at_most: 3h3m}
  - name: a silent worker is tried again, and a bad model is not published
    input_file: input.json
    steps:
      dataset: *dataset
      train: [{time_out: heartbeat}, {succeed: {json: {accuracy: 0.7}}}]
    expect:
      status: failed
      failure: {type: NotGoodEnough, message: "0.7"}
      steps: {train: {status: succeeded, attempts: 2}, publish: cancelled}
