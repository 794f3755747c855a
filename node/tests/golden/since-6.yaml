# What format 6 has brought. Older programs don't apply this file.
# Its worker is lost with the stop. Another attempt would succeed.
api_version: quorus/v1
kind: Workflow
metadata: {name: once}
spec:
  defaults: {on_crash: retry}
  steps:
    - id: pay
      task: {type: exec, on_crash: fail, cancel_grace: 1s}
      with: {command: 'test -n "$LATER" || exec sleep 600'}
      continue_on_error: true
  output: "${steps.pay.error.type}"
---
api_version: quorus/v1
kind: Workflow
metadata: {name: cut-short}
spec:
  timeout: 3s
  steps:
    - {id: pay, task: {type: exec, on_crash: fail}, with: {command: exec sleep 600}}
---
# Its child run reports an unknown result, and is not retried.
api_version: quorus/v1
kind: Workflow
metadata: {name: unknown}
spec:
  steps:
    - {id: child, workflow: {name: cut-short}, retry: {max_attempts: 3}}
---
# After a skip of `check`, the run stays held because of `pay`, while `page` is open.
api_version: quorus/v1
kind: Workflow
metadata: {name: amended}
spec:
  on_failure: hold
  steps:
    - {id: pay, task: {type: exec, on_crash: fail}, with: {command: exec sleep 600}}
    - {id: check, task: {type: exec}, with: {command: "sleep 2; false"}, retry: {max_attempts: 1}}
  on_attention:
    - {id: page, signal: {name: seen}}
  output: checked
---
# Its worker is lost with the stop. The next attempt needs the stored queue.
api_version: quorus/v1
kind: Workflow
metadata: {name: routed}
spec:
  steps:
    - id: work
      task: {type: exec, queue: "${'de' + 'fault'}"}
      with: {command: 'test -n "$LATER" || exec sleep 600; printf routed'}
  output: "${steps.work.output.stdout}"
---
api_version: quorus/v1
kind: Limit
metadata: {name: adaptive}
spec: {task_type: unused, namespaces: [default], concurrency: 20, min_concurrency: 2}
---
# Its last run records a learned timeout.
api_version: quorus/v1
kind: Workflow
metadata: {name: learns}
spec:
  steps:
    - {id: work, task: {type: exec}, with: {command: "true"}, attempt_timeout_times_usual: 1000}
  output: learned
---
# It has no worker, so it is at risk.
api_version: quorus/v1
kind: Workflow
metadata: {name: unserved}
spec:
  steps:
    - {id: work, task: {type: exec, queue: unserved}, schedule_timeout: 2h}
---
api_version: quorus/v1
kind: Notifier
metadata: {name: foresees}
spec: {on: [at_risk], match: "run.workflow == 'unserved'", to: [{http: {url: "http://127.0.0.1:9/"}}]}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: endless}
spec:
  steps:
    - {id: main, task: {type: rounds, queue: rounds, children: [sleeper]}, with: sleeper}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: sleeper}
spec:
  steps:
    - {id: sleep, wait: {for: 1000h}}
---
# It has the values of its first approver, and waits for the second. Then it fails, and a template undoes `make`.
api_version: quorus/v1
kind: Workflow
metadata: {name: ordered}
spec:
  sequential: true
  templates:
    clear: {steps: [{id: note, set: 1}, {id: drop, needs: [note], task: {type: exec}, with: {command: "true"}}]}
  steps:
    - {id: make, task: {type: exec}, with: {interpreter: bash, command: "true"}, compensate: {use: clear}}
    - id: ask
      approval: {approvers: [managers], required: 2, input_schema: {properties: {code: {type: integer}}}}
      timeout: 1000h
    - id: quit
      task: {type: exec}
      with: {command: 'exit "$CODE"', env: {CODE: "${steps.ask.output.values.code}"}}
      errors: [{if: "error.details.exit_code == 7", type: Seven, retryable: false}]
---
api_version: quorus/v1
kind: Workflow
metadata: {name: noted}
spec:
  steps:
    - {id: note, signal: {name: note}}
  output: noted
---
# Its failure opens the breaker.
api_version: quorus/v1
kind: Workflow
metadata: {name: breaks}
spec:
  steps:
    - {id: work, task: {type: exec}, with: {command: "false"}, limits: [fragile], retry: {max_attempts: 1}}
---
api_version: quorus/v1
kind: Limit
metadata: {name: fragile}
spec: {namespaces: [default], breaker: {failures: 1, window: 1m, open_for: 10h}}
---
api_version: quorus/v1
kind: Policy
metadata: {name: each-attempt}
spec: {at: step, match: "run.workflow == 'forbidden'", require: "false", mode: enforce, each_attempt: true}
---
api_version: quorus/v1
kind: Trigger
metadata: {name: each-end}
spec: {after: {workflows: [sleeper], status: [failed], each_end: true}, start: {workflow: learns}}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: contained}
spec:
  defaults: {container: {profiles: [{name: team, with: {name: shop}}]}}
  steps:
    - {id: look, use: quorus/kubectl, with: {action: get, arguments: [jobs], image: localhost/quorus}}
