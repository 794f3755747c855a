# What format 4 has brought. Older programs don't apply this file.
api_version: quorus/v1
kind: Workflow
metadata: {name: named}
spec:
  input_schema: {properties: {url: {type: string}, hosts: {default: "a,b"}, errors: {default: 1}}}
  constants: {domain: example.org}
  expect: {within: 1s, times_usual: 2}
  defaults: {allow_private: true, retry: {max_attempts: 2}, exec: {stop_on_error: true}}
  steps:
    - id: ask
      http: {url: "${input.url}/events", query: {by: "R&D"}, form: {a: 1}, answer_encoding: utf-8, keep_credentials: true}
    - id: healthy
      gate: {http: {url: "${input.url}/errors", value: response.body.errors}, condition: value < input.errors, interval: 1s}
    - id: hosts
      needs: [ask, healthy]
      for_each:
        in: "${input.hosts.split(',')}"
        item_name: "${item}.${constants.domain}"
        steps:
          - {id: shout, task: {type: exec}, with: {command: [cat], stdin: "${[item.upperAscii()]}"}, limits: [hourly]}
          - {id: rest, needs: [shout], wait: {for: 1h}}
        collect: "${steps.shout.output.json[0]}"
  output: "${steps.hosts.output.items.join('+')}"
---
api_version: quorus/v1
kind: Limit
metadata: {name: hourly}
spec: {rate: {count: 3, per: 1h, burst: 3}, budget: {unit: quorus.attempts, limit: 100, per: month}}
---
api_version: quorus/v1
kind: Limit
metadata: {name: teams}
spec: {match: "has(run.labels.team)", key: "${run.labels.team}", budget: {unit: usd, limit: 500, per: month}}
---
# Its child fails, and is repaired. Then it is retried, and waits for that child.
api_version: quorus/v1
kind: Workflow
metadata: {name: patient}
spec:
  steps:
    - {id: child, workflow: {name: second-try, max_depth: 1}}
  output: "${steps.child.output}"
---
api_version: quorus/v1
kind: Workflow
metadata: {name: second-try}
spec:
  steps:
    - {id: try, task: {type: exec, slots: 2}, with: {command: 'test "$QUORUS_ATTEMPT" -gt 1'}, retry: {max_attempts: 1}}
    - {id: rest, needs: [try], wait: {for: 1h}}
  output: repaired
---
# Its run is missing, during maintenance.
api_version: quorus/v1
kind: Schedule
metadata: {name: muted}
spec: {at: "2026-11-24T12:10:40Z", run: {workflow: absent}}
---
api_version: quorus/v1
kind: Maintenance
metadata: {name: noon}
spec: {workflows: [absent], cron: "0 12 * * *", lasts: 1h}
---
# An issuer with several clients, and with keys that nodes don't fetch.
api_version: quorus/v1
kind: Access
metadata: {name: corp}
spec:
  issuer:
    url: https://id.example.org
    audience: quorus-cli
    client_id: quorus-cli
    subject_claim: email
    console_client_id: quorus-console
    console_client_secret: not-a-secret
    other_audiences: [proxy]
    trust_email: true
    keys: '{"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k1", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}'
    rules:
      - {when: '"release" in claims.groups', roles: [approver], namespaces: [default]}
---
# It has a dry run, which skips one step and stops at the next.
api_version: quorus/v1
kind: Workflow
metadata: {name: tried}
spec:
  steps:
    - {id: look, read_only: true, task: {type: exec}, with: {command: [printf, "${run.depth}"]}}
    - {id: act, needs: [look], task: {type: exec}, with: {command: [printf, "${steps.look.output.stdout}"]}}
    - {id: tell, needs: [act], set: "${steps.act.output.stdout}"}
---
api_version: quorus/v1
kind: Notifier
metadata: {name: grouped}
spec: {on: [failed], match: "run.workflow == 'tried'", group_by: workflow, to: [{http: {url: "https://alerts.example.org/events"}}]}
---
# The dry run of `tried` records a violation of it.
api_version: quorus/v1
kind: Policy
metadata: {name: read-only, owner: security}
spec:
  at: step
  match: "run.workflow == 'tried'"
  require: "step.id == 'look'"
  mode: warn
  except: [{when: "run.depth > 0", until: 2027-03-31, reason: SEC-12}]
