# Saves the evidence of an incident as files before it expires, and attaches it to a ticket with a draft of the post-mortem. Then it waits
# until a person has completed the draft.
api_version: quorus/v1
kind: Workflow
metadata:
  name: post-mortem
  owner: sre@example.org
  description: Saves the evidence of a failed run, attaches it to a ticket with a draft, and waits for the post-mortem.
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
      task: {type: exec}
      with:
        command: [curl, -fsS, -o, out/logs.txt, -G, --data-urlencode, "run=${input.run}", --url, "${input.api}/logs"]
        files: {out: [logs.txt]}
      continue_on_error: true
    - id: metrics
      task: {type: exec}
      with:
        command: [curl, -fsS, -o, out/metrics.json, -G, --data-urlencode, "run=${input.run}", --url, "${input.api}/metrics"]
        files: {out: [metrics.json]}
      continue_on_error: true
    - id: history
      task: {type: exec}
      with:
        command: [quorus, runs, export, --to, out/history.jsonl, --namespace, "${run.namespace}", --, "${input.run}"]
        files: {out: [history.jsonl]}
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
          evidence: {logs: "${steps.logs.status}", metrics: "${steps.metrics.status}"}
    - id: attach
      needs: [ticket, history]
      task: {type: exec}
      with:
        files:
          in:   # each becomes a folder
            history: "${steps.history.output.files}"
            logs: "${steps.logs.status == 'succeeded' ? steps.logs.output.files : {}}"
            metrics: "${steps.metrics.status == 'succeeded' ? steps.metrics.output.files : {}}"
        interpreter: bash
        command: |
          for file in in/*/*; do
            curl -fsS --upload-file "$file" --url "${input.api}/tickets/${steps.ticket.output.body.id}/attachments/"
          done
    - id: written
      needs: [attach]
      signal: {name: written}
      timeout: 14d
  on_attention:
    - id: remind
      http: {method: POST, url: "${input.api}/reminders", body: {run: "${input.run}", problem: "${run.error.type}"}}
  output: {ticket: "${steps.ticket.output.body.id}", post_mortem: "${steps.written.output.url}"}
