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
      ref: {type: string, minLength: 1, default: HEAD, description: "a branch, a tag, or the full hash of a commit"}
      user: {type: string, default: git, description: the user for HTTPS}
      token: {type: string, default: "", description: "the password or token for HTTPS, as a secret"}
      lfs: {type: boolean, default: true, description: false to keep the pointers in place of the files in Git LFS}
      submodules: {type: boolean, default: false, description: true to fetch the submodules at any depth}
  steps:
    - id: fetch
      task: {type: exec}
      read_only: true
      with:
        stop_on_error: true
        env:
          GIT_TERMINAL_PROMPT: "0"
          GIT_LFS_SKIP_SMUDGE: "0"
          LC_ALL: C
          LOGIN_USER: "${input.user}"
          LOGIN_TOKEN: "${input.token}"
        command: |
          work=$PWD tree=$QUORUS_OUT/source
          fail() { # fail CAUSE RETRYABLE MESSAGE
            printf '%s\n' "$3" >&2
            text=$(printf '%s' "$3" | tr '\000-\037' ' ' | sed 's/[\\"]/\\&/g')
            printf '%s' "$1" >"$QUORUS_RESULTS/cause"
            printf '{"retryable": %s, "message": "%s"}' "$2" "$text" >"$QUORUS_FAILURE"
            exit 1
          }
          # The last line of git is mostly advice. An earlier one has the cause.
          run() {
            git "$@" 2>"$work/said" && { cat "$work/said" >&2; return; }
            cat "$work/said" >&2
            cause=$(grep -E '^(fatal|error|ERROR|ssh):|^Error downloading|Permission denied|^Host key' "$work/said" | head -n 1)
            case $cause in
              'Error downloading'*) fail GitLfs true "Git LFS: $cause" ;;
              *'Authentication failed'* | *'could not read Username'* | *'Permission denied ('*) fail GitLogin false "$cause" ;;
              *'find remote ref'* | *'not our ref'*) fail GitNotFound true "$cause; give a branch, a tag, or the full hash of a commit" ;;
              *'not found'* | *'does not appear to be'*) fail GitNotFound true "$cause" ;;
              '') fail Other true "git failed: $(tail -n 1 "$work/said")" ;;
              *) fail Other true "$cause" ;;
            esac
          }
          # This removes the line break that ends the output of a command.
          repository=$(printf '%s' "${input.repository}") ref=$(printf '%s' "${input.ref}")
          case $ref in '' | *[[:space:]:*^~?[\\]*) fail GitInvalid false "'$ref' is no name of a branch or a tag, and no hash" ;; esac
          [ "$(printf '%s' "$LOGIN_USER$LOGIN_TOKEN" | tr -d '\r\n')" = "$LOGIN_USER$LOGIN_TOKEN" ] ||
            fail GitInvalid false 'the user or the token has a line break'

          git init --quiet --separate-git-dir "$work/repository" "$tree"
          cd "$tree"
          git config -- remote.origin.url "$repository"
          # Submodules and Git LFS inherit these options.
          if [ "${input.lfs}" = true ] && git lfs version >/dev/null 2>&1; then
            set -- -c 'filter.lfs.process=git-lfs filter-process' -c filter.lfs.required=true
          else
            set -- -c filter.lfs.process= -c filter.lfs.smudge= -c filter.lfs.required=false
          fi
          if [ -n "$LOGIN_TOKEN" ]; then
            # The empty helper turns off those of the worker, which would answer first, or store the token.
            set -- "$@" -c credential.helper=
            # A redirect, a submodule or `.lfsconfig` can name another server. The helper does not answer for that.
            server=$(git ls-remote --get-url | sed -n -E '1s,^([Hh][Tt][Tt][Pp][Ss]?://)([^/?#]*@)?([^/?#=*]+)([/?#].*)?$,\1\3,p')
            helper='!f() { printf "username=%s\npassword=%s\n" "$LOGIN_USER" "$LOGIN_TOKEN"; }; f'
            [ -z "$server" ] || set -- "$@" -c "credential.$server.helper=$helper" -c "credential.https://$${server#*://}.helper=$helper"
          fi

          # After this plus sign, git takes another one as a part of the name.
          run "$@" fetch --quiet --depth 1 --no-tags --no-recurse-submodules origin "+$ref"
          commit=$(run rev-parse --verify 'FETCH_HEAD^{commit}')
          # If a name is both, git takes the tag.
          if cut -f 3 "$work/repository/FETCH_HEAD" | grep -q '^tag '; then
            case $ref in refs/*) ;; *)
              run "$@" ls-remote --heads origin "refs/heads/$ref" >"$work/branches"
              if cut -f 2 "$work/branches" | grep -Fqx -e "refs/heads/$ref" && ! grep -Fqx -e "$(printf '%s\trefs/heads/%s' "$commit" "$ref")" "$work/branches"; then
                fail GitInvalid false "'$ref' is both a branch and a tag; write refs/heads/$ref or refs/tags/$ref"
              fi ;;
            esac
          fi
          git update-ref --no-deref HEAD "$commit"
          run "$@" read-tree --reset -u --no-recurse-submodules HEAD

          if [ "${input.submodules}" = true ]; then
            run "$@" submodule --quiet update --init --checkout --recursive --depth 1
          else
            git -c core.quotePath=false ls-files --stage | grep '^160000 ' | cut -f 2 >"$QUORUS_RESULTS/submodules"
            sed 's/.*/the submodule & is left out; `submodules: true` fetches it/' "$QUORUS_RESULTS/submodules" >&2
          fi
          if [ "${input.lfs}" = true ]; then
            # A pointer has less than 1024 bytes. It stays without git-lfs, and if a setting of that skips the file.
            pointer=$(find . -type f -size -3 -exec sh -c 'for file; do
              IFS= read -r line <"$file"
              [ "$line" = "version https://git-lfs.github.com/spec/v1" ] || continue
              git -C "$${file%/*}" check-attr filter -- "$${file##*/}" | grep -q ": filter: lfs$" && printf "%s\n" "$${file#./}" && break
            done; true' sh {} + | sed -n 1p)
            git lfs version >/dev/null 2>&1 && remedy='check its settings' || remedy='install git-lfs on the worker'
            [ -z "$pointer" ] || fail GitLfs false "$pointer is in Git LFS, and only its pointer was fetched; $remedy, or write 'lfs: false'"
          fi
          find . -name .git -prune -exec rm -rf {} +
          echo "$commit" >"$QUORUS_RESULTS/commit"
        results: {commit: {}, submodules: {default: ""}, cause: {default: ""}}
        files: {out: [source]}
  output:
    commit: "${steps.fetch.output.results.commit}"
    files: "${steps.fetch.output.files.source}"
    left_out: "${steps.fetch.output.results.?submodules.orValue('').lines()}"
