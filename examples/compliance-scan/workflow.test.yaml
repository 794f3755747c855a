api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: what is safe is fixed, and the rest becomes a ticket
    input_file: input.json
    steps:
      list: &accounts {succeed: {body: [a1, a2, a3, a4, a5, a6, a7, a8, a9, a10]}}
      scan: &clean {succeed: {body: []}}
      "accounts[3].scan": {succeed: {body: [&bucket {id: F-1, rule: public_bucket, critical: true}, &key {id: F-2, rule: old_key, critical: false}]}}
      scan_again: {succeed: {body: [*key]}}
    expect:
      status: succeeded
      output: {scanned: 10, unreachable: 0, open: 1}
      steps:
        "accounts[3].remedy": {output: {total: 1}}
        "accounts[3].ticket": succeeded
        "accounts[4].scan_again": {status: skipped, skip: if}
        "accounts[4].ticket": {status: skipped, skip: if}
  - name: an unreachable account in ten is tolerated
    input_file: input.json
    steps:
      list: *accounts
      scan: *clean
      "accounts[0].scan": fail
    expect:
      status: succeeded
      output: {scanned: 9, unreachable: 1, open: 0}
  - name: a critical finding whose fix fails ends the run, and the report is sent all the same
    input_file: input.json
    steps:
      list: {succeed: {body: [a1]}}
      scan: {succeed: {body: [*bucket]}}
      fix: fail
      scan_again: {succeed: {body: [*bucket]}}
    expect:
      status: failed
      failure: {type: NotCompliant, message: "critical findings remain: F-1"}
      steps: {"accounts[0].ticket": succeeded, report: succeeded}
