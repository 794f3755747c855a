# Applies the definitions in a Git repository: docs/git-and-drift.md
#
# The worker's environment names the repository, so that nobody who starts a run can choose another one. The workflow has a
# namespace of its own and is in no set, so that no commit prunes it.
api_version: quorus/v1
kind: Workflow
metadata:
  name: git-sync
  namespace: sync
  description: Applies the newest commit of a branch, and deletes the definitions that were removed from it.
spec:
  input_schema:
    type: object
    properties:
      max_deletions: {type: integer, minimum: 0, default: 3}
    additionalProperties: false
  # One run at a time, so that an older commit is never applied after a newer one.
  concurrency: {key: git-sync}
  retention: 7d
  steps:
    - id: apply
      task: {type: exec, queue: sync, on_crash: retry}
      schedule_timeout: 5m
      attempt_timeout: 10m
      # The schedule tries again.
      retry: {max_attempts: 1}
      with:
        interpreter: bash
        env: {GIT_TERMINAL_PROMPT: "0", MAX_DELETIONS: "${input.max_deletions}"}
        command: |
          dir=$(mktemp -d)
          trap 'rm -rf "$dir"' EXIT

          # An error at the end of stderr becomes the message of a failure, so the first one is repeated there, after its place.
          run() {
            status=0
            "$@" 2>"$dir/errors" || status=$?
            cat "$dir/errors" >&2
            if [ "$status" != 0 ]; then
              awk 'first { if (sub(/^ *--> /, "")) first = $0 ": " first; exit }
                /^(error|fatal)/ { first = $0 }
                END { if (first) print first }' "$dir/errors" >&2
              exit "$status"
            fi
          }

          # Without symbolic links, a commit can't name files of this machine.
          run git clone --quiet --depth 1 --config core.symlinks=false --branch "$${SYNC_BRANCH:-main}" \
            -- "$${SYNC_REPOSITORY:?start the worker with the address of the repository}" "$dir/clone"
          cd "$dir/clone"
          commit=$(git rev-parse HEAD)
          echo "commit $commit"

          # The clone lacks what is behind a link or in a submodule, so these definitions would be deleted.
          folder=$${SYNC_FOLDER:-workflows}
          run git -c core.quotePath=false ls-files --stage -- "$folder" >"$dir/files"
          awk -F '\t' '/^1[26]0000 / && $2 !~ /(^|\/)\./ {
            print "error: " $2 " is a link or a submodule, which the sync does not follow"; exit 1 }' "$dir/files" >&2

          # The worker's own key may only execute tasks.
          if [ -n "$SYNC_KEY_FILE" ]; then
            unset QUORUS_KEY
            export QUORUS_KEY_FILE="$SYNC_KEY_FILE"
          fi
          run quorus apply -f "$folder" --set "$${SYNC_SET:-git}" --prune --yes \
            --max-deletions "$MAX_DELETIONS" --reason "commit $commit"
