# A nightly backup: every bound that a step can have, and what each is for.
#
#   quorus try examples/backup.yaml --input '{"source": "docs", "target": "/tmp/backup", "keep": 7}'
api_version: quorus/v1
kind: Workflow
metadata:
  name: backup
  owner: operations@example.org
  runbook: "https://runbooks.example.org/backup"
  description: Packs a folder, checks the archive and removes old ones.
  labels: {tier: nightly}
spec:
  timeout: 6h                    # of the whole run
  steps:
    - id: pack
      task: {type: exec, queue: backup, priority: 2}
      with:
        interpreter: bash
        command: |
          set -u
          mkdir -p "$TARGET"
          tar -czf "$TARGET/$NAME.new" -C "$SOURCE" .
          mv "$TARGET/$NAME.new" "$TARGET/$NAME.tar.gz"
        env:
          SOURCE: "${input.source}"
          TARGET: "${input.target}"
          NAME: "backup-${run.id}"
      schedule_timeout: 1h       # how long a worker may be missing
      attempt_timeout: 2h        # one attempt, start to end
      timeout: 5h                # all attempts and the waits between them
      retry: {max_attempts: 3, initial_interval: 1m, max_interval: 10m}
    - id: verify
      needs: [pack]
      task: {type: exec, queue: backup, on_crash: retry}
      with:
        command: [tar, -tzf, "${input.target}/backup-${run.id}.tar.gz"]
      retry: {max_attempts: 1}   # an archive that can't be read stays so
    - id: prune
      needs: [verify]
      if: "has(input.keep) && input.keep > 0"
      task: {type: exec, queue: backup, priority: 5}
      with:
        interpreter: bash
        command: 'ls -t "$TARGET"/backup-*.tar.gz | tail -n +$((KEEP + 1)) | xargs -r rm --'
        env: {TARGET: "${input.target}", KEEP: "${input.keep}"}
  output: {archive: "${input.target}/backup-${run.id}.tar.gz"}
