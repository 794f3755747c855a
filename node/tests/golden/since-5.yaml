# What format 5 has brought. Older programs don't apply this file.
api_version: quorus/v1
kind: Limit
metadata: {name: of-others}
spec: {concurrency: 1, namespaces: [other]}
---
api_version: quorus/v1
kind: Policy
metadata: {name: no-undoing}
spec: {at: step, match: "run.workflow == 'forbidden'", require: "step.role != 'compensation'", mode: enforce, deny_compensations: true}
---
# Its child has its labels, and starts a further child after the stop.
api_version: quorus/v1
kind: Workflow
metadata: {name: elder, labels: {team: vision}}
spec:
  steps:
    - {id: child, workflow: {name: younger}}
  output: "${steps.child.output}"
---
api_version: quorus/v1
kind: Workflow
metadata: {name: younger}
spec:
  steps:
    - {id: rest, wait: {for: 1h}}
    - {id: child, needs: [rest], workflow: {name: youngest}}
  output: "${steps.child.output}"
---
api_version: quorus/v1
kind: Workflow
metadata: {name: youngest}
spec:
  steps:
    - {id: team, set: "${run.labels.team}"}
  output: "${steps.team.output}"
---
# The set has a member in another namespace.
api_version: quorus/v1
kind: Workflow
metadata: {name: member, namespace: other}
spec:
  steps:
    - {id: a, set: 1}
---
api_version: quorus/v1
kind: Template
metadata: {name: count}
spec:
  steps:
    - id: rounds
      repeat:
        initial: "${input.from}"
        steps: [{id: rest, wait: {for: "${index == 1 ? '1h' : '1ms'}"}}]
        next: "${carried + 1}"
        until: index == 2
        max_iterations: "${input.rounds}"
  output: "${steps.rounds.output.carried}"
---
# At the stop, the race is open, and the loop in the template carries a value.
api_version: quorus/v1
kind: Workflow
metadata: {name: raced}
spec:
  on_step_failure: finish
  search: {origin: "from-${input.from}", winner: "${steps.first.output.output}"}
  steps:
    - id: first
      group:
        race: true
        steps:
          - {id: counts, use: count, with: {from: "${input.from}", rounds: 3}}
          - {id: never, signal: {name: never}, timeout: "${string(input.from) + '00d'}"}
  output: "${steps.first.output.output}"
---
api_version: quorus/v1
kind: Workflow
metadata: {name: fetch}
spec:
  retention: 365d
  steps:
    - {id: events, set: [1]}
  output: {events: "${steps.events.output}", cursor: 1}
---
api_version: quorus/v1
kind: Trigger
metadata: {name: polls}
spec:
  poll: {workflow: fetch, every: 365d}
  event_id: "${event.body}"
  start: {workflow: raced, run_id: raced, input: {from: "${event.body}"}}
---
api_version: quorus/v1
kind: Trigger
metadata: {name: follows}
spec:
  after: {workflows: [raced]}
  start: {workflow: youngest, run_id: follower, labels: {team: "${event.body.output}"}}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: function}
spec:
  steps:
    - id: main
      task: {type: durable, queue: functions, children: [youngest]}
      with: {calls: [{step: one}, {publish: status, value: 1}, {wait: 1}, {receive: [go]}]}
---
api_version: quorus/v1
kind: Workflow
metadata: {name: large}
spec:
  steps:
    - {id: numbers, set: "${range(200)}"}
    - {id: rest, needs: [numbers], wait: {for: 1h}}
  output: "${size(steps.numbers.output)}"
