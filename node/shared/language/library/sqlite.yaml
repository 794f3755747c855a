api_version: quorus/v1
kind: Template
metadata:
  name: sqlite
  namespace: quorus
  description: Executes statements in a file of SQLite, all or none; the worker needs sqlite3. Prefer quorus/sql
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
          sql="${input.sql}"
          # This pragma has no effect in a transaction.
          keys=off
          if printf '%s\n' "$sql" | grep -Eiq '(^|;)[[:space:]]*pragma +foreign_keys *[=(] *.?(on|1|true|yes)'; then keys=on; fi
          # Each statement with rows has printed a list, with one row in each line. The commit only follows if no value is lost.
          cat >join <<'END'
          BEGIN { printf "[" }
          {
            sub(/^\[/, ""); sub(/[],]$/, ""); printf "%s%s", (NR > 1 ? "," : ""), $0
            gsub(/\\\\/, "\001"); gsub(/\\"/, "\002"); split("", seen)
            for (rest = $0; twice == "" && match(rest, /"[^"]*":("[^"]*"|[^,}]*)/); rest = substr(rest, RSTART + RLENGTH)) {
              member = substr(rest, RSTART, RLENGTH); name = substr(member, 1, index(substr(member, 2), "\"") + 1)
              if (name in seen && seen[name] != member) twice = name
              seen[name] = member
            }
          }
          END {
            print "]"
            if (twice != "") print "Error: two columns have the name " twice "; give one another name with `as`" >"/dev/stderr"
            else print "commit;" >"commit"
          }
          END
          : >commit
          # In an argument, unlike in a script, a line of `sql` that begins with a dot is no command of sqlite3.
          sqlite3 -bail -batch -init /dev/null "$database" '.timeout 30000' '.parameter init' \
            "insert into temp.sqlite_parameters select ':' || key, value from json_each(cast(readfile('parameters') as text))" \
            "pragma foreign_keys = $keys" '.mode json' 'begin immediate' '.output rows' " $sql" '.output /dev/null' \
            '.system awk -f join rows' '.read commit' </dev/null || {
            status=$?
            # sqlite3 has ended without a rollback, which the next reader makes up for.
            sqlite3 -init /dev/null "$database" 'pragma schema_version' >/dev/null 2>&1 || true
            exit "$status"
          }
          [ -s commit ]
    - id: size
      needs: [sqlite3]
      if: has(steps.sqlite3.output.incomplete) && 'json' in steps.sqlite3.output.incomplete
      fail: {type: SqlResultTooLarge, message: "the statements are committed, but the rows are too large for an output; select less, or use `quorus/sql` with `file`"}
  output: {rows: "${steps.sqlite3.output.json}"}
