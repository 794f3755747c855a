api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: a commit is applied
    expect:
      status: succeeded
      attempts: [apply]
  - name: a refused commit ends the run, so that the next commit can be applied
    steps:
      apply: {fail: ExitCode}
    expect:
      status: failed
      attempts: [apply]
