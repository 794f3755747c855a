# Saves the evidence of an incident before it expires, and opens a ticket with a draft of the post-mortem. Then it waits until a person has
# completed the draft.
api_version: quorus/v1
kind: Workflow
metadata:
  name: post-mortem
  owner: sre@example.org
  description: Saves the evidence of a failed run, posts a draft to a ticket, and waits for the post-mortem.
  labels: {example: post-mortem}
spec:
  timeout: 30d
  retention: 730d
  on_failure: hold
  signals: {written: {type: object, required: [url], properties: {url: {type: string}}}}
  defaults:
    allow_private: true
    retry: {max_attempts: 3, initial_interval: 5s, jitter: none}
  steps:
    - id: logs
      http: {method: POST, url: "${input.api}/snapshots/logs", body: {run: "${input.run}"}}
      continue_on_error: true
    - id: metrics
      http: {method: POST, url: "${input.api}/snapshots/metrics", body: {run: "${input.run}"}}
      continue_on_error: true
    - id: draft
      task: {type: exec}
      with: {command: [quorus, runs, report, --namespace, "${run.namespace}", --, "${input.run}"]}
    - id: ticket
      needs: [logs, metrics, draft]
      http:
        method: POST
        url: "${input.api}/tickets"
        body:
          title: "Post-mortem of ${input.run}"
          markdown: "${steps.draft.output.stdout}"
          snapshots: {logs: "${steps.logs.status}", metrics: "${steps.metrics.status}"}
    - id: written
      needs: [ticket]
      signal: {name: written}
      timeout: 14d
  on_attention:
    - id: remind
      http: {method: POST, url: "${input.api}/reminders", body: {run: "${input.run}", problem: "${run.error.type}"}}
  output: {ticket: "${steps.ticket.output.body.id}", post_mortem: "${steps.written.output.url}"}
