api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: an entry that is right is left alone
    input_file: input.json
    steps:
      read: {succeed: {status: 200, body: {id: 7, type: A, address: 192.0.2.10, ttl: 300}}}
    expect:
      status: succeeded
      attempts: [read]
  - name: a changed entry is fixed
    input_file: input.json
    steps:
      read: {succeed: {status: 200, body: {id: 7, type: A, address: 192.0.2.99, ttl: 300}}}
    expect:
      status: succeeded
      attempts: [read, fix]
      output: [{path: address, desired: 192.0.2.10, actual: 192.0.2.99}]
  - name: a fix that is refused waits for a person
    input_file: input.json
    steps:
      read: {succeed: {status: 200, body: {}}}
      fix: {fail: {type: HttpStatus, message: "403", nothing_done: true, non_retryable: true}}
    expect:
      status: needs_attention
