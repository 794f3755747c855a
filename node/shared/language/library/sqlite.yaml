api_version: quorus/v1
kind: Template
metadata:
  name: sqlite
  namespace: quorus
  description: Executes statements in a file of SQLite, all or none; the worker needs sqlite3
spec:
  input_schema:
    required: [database, sql]
    additionalProperties: false
    properties:
      database: {type: string, minLength: 1, description: the path of the file on the worker}
      sql: {type: string, description: "the statements; `:name` stands for a parameter"}
      parameters: {type: object, default: {}, description: "values by name, secrets included"}
  steps:
    - id: sqlite3
      task: {type: exec, on_crash: fail}
      # After a lost answer, the transaction may have been committed.
      retry: {max_attempts: 1}
      with:
        stop_on_error: true
        stdin: "${input.parameters}"
        command: |
          work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
          cat >"$work/parameters"
          # SQLite would cut the value there.
          if sed 's/\\\\//g' "$work/parameters" | grep -q '\\u0000'; then echo 'a parameter has the character U+0000' >&2; exit 2; fi
          database="${input.database}"
          case "$database" in /*) ;; *) database="$PWD/$database" ;; esac
          cd "$work"
          cat >script <<'END'
          .timeout 30000
          .parameter init
          insert into temp.sqlite_parameters select ':' || key, value from json_each(cast(readfile('parameters') as text));
          .mode json
          begin immediate;
          .read statements
          commit;
          END
          printf '%s\n' "${input.sql}" >statements
          sqlite3 -bail -batch -init /dev/null "$database" <script >rows
          # Each statement with rows has printed a list, with one row in each line.
          awk 'BEGIN { printf "[" } { sub(/^\[/, ""); sub(/[],]$/, ""); printf "%s%s", (NR > 1 ? "," : ""), $0 } END { print "]" }' rows
  output: {rows: "${steps.sqlite3.output.json}"}
