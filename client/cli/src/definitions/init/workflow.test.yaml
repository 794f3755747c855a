# `quorus test` executes no commands. Each test says how the steps end, and what is expected then.
api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: the greeting is passed on
    input: {name: Ada}
    steps:
      greet: {succeed: {stdout: "hello Ada\n"}}
      shout: {succeed: {stdout: "HELLO ADA\n"}}
    expect:
      status: succeeded
      output: HELLO ADA
      steps:
        greet: {input: {command: [echo, hello Ada]}}
        shout: {input: {stdin: "hello Ada\n"}}
  - name: a greeting that fails three times fails the run
    input: {name: Ada}
    steps:
      greet: {fail: ExitCode}
    expect:
      status: failed
      attempts: [greet, greet, greet]
