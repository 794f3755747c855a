api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: logs that have expired don't stop the ticket
    input_file: input.json
    steps:
      logs: &expired {fail: {type: ExitCode, message: "410", non_retryable: true}}
      metrics: &metrics {succeed: {files: {metrics.json: a file}}}
      history: &history {succeed: {files: {history.jsonl: a file}}}
      draft: &draft {succeed: {stdout: "# Run incident-17"}}
      ticket: &ticket {succeed: {status: 201, body: {id: OPS-42}}}
    actions:
      - {during: written, at: 72h, signal: {name: written, payload: {url: "https://docs/17"}}}
    expect:
      status: succeeded
      steps: {logs: failed, metrics: succeeded, attach: succeeded}
      output: {ticket: OPS-42, post_mortem: "https://docs/17"}
  - name: after two weeks somebody is reminded, and the run is held
    input_file: input.json
    steps: {logs: *expired, metrics: *metrics, history: *history, draft: *draft, ticket: *ticket}
    expect:
      status: needs_attention
      steps: {written: failed, remind: succeeded}
      takes: {at_least: 14d}
  - name: it is written late, and the run continues
    input_file: input.json
    steps: {logs: *expired, metrics: *metrics, history: *history, draft: *draft, ticket: *ticket}
    actions:
      - {when: needs_attention, at: 24h, skip: {step: written, reason: was told by mail, output: {url: "https://docs/17"}}}
    expect:
      status: succeeded
      output: {post_mortem: "https://docs/17"}
