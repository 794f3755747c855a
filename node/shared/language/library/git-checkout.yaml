api_version: quorus/v1
kind: Template
metadata:
  name: git-checkout
  namespace: quorus
  description: Fetches one commit of a Git repository, and passes its files on; the worker needs git
spec:
  input_schema:
    required: [repository]
    additionalProperties: false
    properties:
      repository: {type: string, minLength: 1, description: the address of the repository}
      ref: {type: string, pattern: '^[^\s:*^~?\[\\]+$', default: HEAD, description: "a branch, a tag, or the full hash of a commit"}
      user: {type: string, default: git, description: the user for HTTPS}
      token: {type: string, default: "", description: "the password or token for HTTPS, as a secret"}
  steps:
    - id: fetch
      task: {type: exec}
      read_only: true
      with:
        stop_on_error: true
        env: {GIT_TERMINAL_PROMPT: "0", LOGIN_USER: "${input.user}", LOGIN_TOKEN: "${input.token}"}
        command: |
          [ "$(printf '%s' "$LOGIN_USER$LOGIN_TOKEN" | tr -d '\r\n')" = "$LOGIN_USER$LOGIN_TOKEN" ] || { echo 'the user or the token has a line break' >&2; exit 2; }
          git init --quiet --bare repository
          # The empty helper turns off those of the worker, which would answer first, or store the token.
          [ -z "$LOGIN_TOKEN" ] || set -- -c credential.helper= \
            -c 'credential.helper=!f() { printf "username=%s\npassword=%s\n" "$LOGIN_USER" "$LOGIN_TOKEN"; }; f'
          # After this plus sign, git takes another one as a part of the name.
          git -C repository "$@" fetch --quiet --depth 1 --no-tags -- "${input.repository}" "+${input.ref}"
          git -C repository rev-parse 'FETCH_HEAD^{commit}' >"$QUORUS_RESULTS/commit"
          mkdir "$QUORUS_OUT/source"
          git --git-dir repository --work-tree "$QUORUS_OUT/source" read-tree --reset -u 'FETCH_HEAD^{commit}'
        results: {commit: {}}
        files: {out: [source]}
  output: {commit: "${steps.fetch.output.results.commit}", files: "${steps.fetch.output.files.source}"}
