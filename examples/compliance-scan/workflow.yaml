# Scans every account, and fixes what is safe to fix. A second scan shows whether that worked. What remains becomes a ticket, and fails the
# run if it is critical.
api_version: quorus/v1
kind: Workflow
metadata:
  name: compliance-scan
  owner: compliance@example.org
  description: Scans every account, remedies findings, and reports.
  labels: {example: compliance-scan}
spec:
  timeout: 12h
  retention: 365d
  constants:
    safe_to_fix: [public_bucket, logging_off]
  defaults:
    allow_private: true
    retry: {max_attempts: 3, initial_interval: 2s, jitter: none}
  steps:
    - id: list
      http: {url: "${input.api}/accounts"}
    - id: accounts
      needs: [list]
      for_each:
        in: "${steps.list.output.body}"
        max_parallel: 20
        max_failures_percent: 10
        on_item_failure: dead_letter
        collect: "${steps.open.output}"
        steps:
          - id: scan
            http: {url: "${input.api}/accounts/${item}/findings"}
          - id: remedy
            needs: [scan]
            for_each:
              in: "${steps.scan.output.body.filter(finding, finding.rule in constants.safe_to_fix)}"
              steps:
                - id: fix
                  http: {method: POST, url: "${input.api}/findings/${item.id}/fix"}
                  continue_on_error: true   # the second scan finds it again
          - id: scan_again
            needs: [remedy]
            if: "steps.remedy.output.total > 0"
            http: {url: "${input.api}/accounts/${item}/findings"}
          - id: open
            needs: [scan_again]
            set: "${steps.scan_again.status == 'succeeded' ? steps.scan_again.output.body : steps.scan.output.body}"
          - id: ticket
            needs: [open]
            if: "size(steps.open.output) > 0"
            http: {method: POST, url: "${input.api}/tickets", body: {account: "${item}", findings: "${steps.open.output.map(finding, finding.id)}"}}
    - id: remaining
      needs: [accounts]
      set: "${steps.accounts.output.items.filter(findings, findings != null).flatten()}"
    - id: not_compliant
      needs: [remaining]
      if: "steps.remaining.output.exists(finding, finding.critical)"
      fail:
        type: NotCompliant
        message: "critical findings remain: ${steps.remaining.output.filter(finding, finding.critical).map(finding, finding.id).join(', ')}"
  finally:
    - id: report
      http: {method: POST, url: "${input.api}/reports", body: {status: "${run.status}"}}
  output: {scanned: "${steps.accounts.output.succeeded}", unreachable: "${steps.accounts.output.failed}", open: "${size(steps.remaining.output)}"}
