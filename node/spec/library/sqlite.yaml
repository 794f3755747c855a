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
      sql: {type: string, description: "the statements, of which one may return rows; `:name` stands for a parameter"}
      parameters: {type: object, default: {}, description: "values by name, secrets included"}
  steps:
    - id: sqlite3
      task: {type: exec}
      # After a lost answer, the transaction may have been committed.
      retry: {max_attempts: 1}
      with:
        stop_on_error: true
        stdin: "${input.parameters}"
        command: |
          work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
          cat >"$work/parameters"
          database="${input.database}"
          case "$database" in /*) ;; *) database="$PWD/$database" ;; esac
          cd "$work"
          cat >script <<'END'
          .timeout 30000
          .parameter init
          insert into temp.sqlite_parameters select ':' || key, value from json_each(cast(readfile('parameters') as text));
          .mode json
          begin;
          END
          printf '%s\n;\ncommit;\n' "${input.sql}" >>script
          sqlite3 -bail -batch -init /dev/null "$database" <script >rows
          if [ -s rows ]; then cat rows; else echo '[]'; fi
  output: {rows: "${steps.sqlite3.output.json}"}
