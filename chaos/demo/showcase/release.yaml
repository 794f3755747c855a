# The commands only print and sleep. With an `error_rate` of 1 or more, `healthy` fails, and `canary` and `migrate` are undone.
api_version: quorus/v1
kind: Workflow
metadata:
  name: release
  owner: payments@example.org
  runbook: "https://runbooks.example.org/release"
  description: Builds the checkout service, migrates its database, and rolls it out behind a canary.
  labels: {team: payments, manual_minutes: "45"}
spec:
  input_schema:
    type: object
    required: [version]
    properties:
      version: {type: string, title: Version, pattern: '^[0-9]+\.[0-9]+\.[0-9]+(-[a-z0-9]+)?$', description: For example 2.14.0}
      environment: {type: string, title: Environment, enum: [staging, production], default: staging}
      error_rate: {type: number, title: Error rate, minimum: 0, default: 0.2, description: "The percentage of errors that the canary shows. From 1 on, the release fails"}
      pace: {type: number, title: Pace, minimum: 0, maximum: 60, default: 0.3, description: The seconds that each action takes}
  timeout: 3d
  defaults:
    exec: {interpreter: bash}
  steps:
    - id: build
      task: {type: exec}
      with:
        command: |
          for crate in ledger cards checkout; do
            printf '\033[1;32mCompiling\033[0m %s %s\n' "$crate" "${input.version}"
            sleep "${input.pace}"
          done
          echo "checkout ${input.version}: ledger, cards" >out/manifest.txt
          printf '\033[1;32m Finished\033[0m image checkout:%s, 48 MiB\n' "${input.version}"
        files: {out: [manifest.txt]}
    - id: test
      needs: [build]
      task: {type: exec}
      with:
        command: |
          for suite in cart coupons payments refunds; do
            sleep "${input.pace}"
            printf 'suite %-9s \033[32mok\033[0m\n' "$suite"
          done
          printf '\033[1;32m412 passed\033[0m, 0 failed, \033[33m3 ignored\033[0m\n'
    - id: scan
      needs: [build]
      task: {type: exec}
      with:
        command: |
          cat in/manifest.txt >&2
          sleep "${input.pace}"
          printf '\033[33mwarning\033[0m: 2 findings of low severity\n' >&2
          echo '{"packages": 214, "critical": 0, "low": 2}'
        files: {in: "${steps.build.output.files}"}
    - id: push
      needs: [build]
      task: {type: exec}
      retry: {max_attempts: 4, initial_interval: 500ms, jitter: none}
      with:
        command: |
          echo "pushing registry.example.org/checkout:${input.version}"
          sleep "${input.pace}"
          if [ "$QUORUS_ATTEMPT" = 1 ]; then
            printf '\033[31merror\033[0m: 503 Service Unavailable\n' >&2
            exit 1
          fi
          printf '\033[32mpushed\033[0m 5 layers\n'
    - id: migrate
      needs: [test, scan]
      task: {type: exec}
      with:
        command: |
          for change in 0041_add_refund_reason 0042_index_orders; do
            sleep "${input.pace}"
            printf '\033[32mapplied\033[0m %s\n' "$change"
          done
      compensate:
        task: {type: exec}
        with:
          command: |
            sleep "${input.pace}"
            printf '\033[33mreverted\033[0m %s\n' 0042_index_orders 0041_add_refund_reason
    - id: canary
      needs: [migrate, push]
      task: {type: exec}
      with:
        command: |
          sleep "${input.pace}"
          echo "5% of the traffic of ${input.environment} goes to ${input.version}"
      compensate:
        task: {type: exec}
        with:
          command: |
            sleep "${input.pace}"
            echo "no traffic goes to ${input.version}"
    - id: healthy
      needs: [canary]
      description: The canary has less than 1% errors.
      task: {type: exec, on_crash: retry}
      retry: {max_attempts: 1}
      with:
        env: {HEALTHY: "${input.error_rate < 1.0}", OK: "\e[32mok  \e[0m", FAIL: "\e[1;31mFAIL\e[0m"}
        command: |
          echo "checking the canary of ${input.version}"
          for path in /health /cart /coupons; do
            echo "$OK GET  $path"; sleep "${input.pace}"
          done
          if [ "$HEALTHY" = false ]; then
            echo "$FAIL POST /pay: ${input.error_rate}% errors"
            echo '     500 "refund_reason" must not be null'
            sleep "${input.pace}"
            echo "the error rate is ${input.error_rate}%, the limit 1%" >&2
            exit 1
          fi
          echo "$OK POST /pay: ${input.error_rate}% errors"
    - id: sign_off
      needs: [healthy]
      if: "input.environment == 'production'"
      description: "Send all traffic of production to ${input.version}?"
      approval: {approvers: [release_managers]}
    - id: roll_out
      needs: [sign_off]
      if: "steps.sign_off.status in ['succeeded', 'skipped']"
      task: {type: exec}
      with:
        command: |
          for percent in 25 50 100; do
            sleep "${input.pace}"
            printf '\033[36m%3s%%\033[0m of the traffic goes to %s\n' "$percent" "${input.version}"
          done
  output: {image: "registry.example.org/checkout:${input.version}", findings: "${steps.scan.output.json}"}
