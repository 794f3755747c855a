api_version: quorus/v1
kind: Template
metadata:
  name: postgres-execute
  namespace: quorus
  description: Executes statements in PostgreSQL, all or none; the worker needs psql. Prefer quorus/sql
spec:
  input_schema:
    required: [sql]
    additionalProperties: false
    properties:
      sql: {type: string, description: "the statements; `:'name'` stands for a parameter"}
      parameters:
        type: object
        default: {}
        propertyNames: {pattern: '^[a-z][a-z0-9_]*$'}
        additionalProperties: {type: [string, number, boolean, object, array, "null"]}
        description: values by name, secrets included
      database: {type: string, default: "", description: "such as postgresql://app@db.example.org/shop; default: the variables PGHOST, PGUSER and so on"}
      password: {type: string, default: "", description: "the password, as a secret"}
  steps:
    - id: psql
      task: {type: exec, on_crash: fail}
      # After a lost answer, the transaction may have been committed.
      retry: {max_attempts: 1}
      with:
        stop_on_error: true
        env: {PASSWORD: "${input.password}", PGCLIENTENCODING: UTF8}
        stdin: "${input.parameters}"
        command: |
          [ -z "$PASSWORD" ] || export PGPASSWORD="$PASSWORD"
          work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
          # psql never reads `sql` or a value as a script, where a backslash would begin a command. This writes a query that returns
          # the statements with their parameters, and \gexec sends these to the server as they are.
          cat >"$work/awk" <<'END'
          function text(s) { gsub(/['\\]/, "&&", s); return "E'" s "'" }
          function add(part) { pieces = pieces text(plain) ", " part ", "; plain = "" }
          function finish() {
            if (words) printf "%s(%d, array_to_string(array[%s%s], ''))", (count ? ",\n" : ""), count + 1, pieces, text(plain)
            count += words > 0; pieces = plain = ""; words = 0
          }
          { rest = rest $0 "\n" }
          END {
            print "\\set quorus_json `cat`\nwith given(p) as (select :'quorus_json'::json)"
            printf "select sql from given, lateral (values "
            for (; rest != ""; rest = substr(rest, size + 1)) {
              size = 1; is_code = 1
              if (match(rest, /^([ \t\r\n]+|--[^\n]*)/)) { size = RLENGTH; is_code = 0 }
              else if (rest ~ /^\/\*/) {
                for (size = 2; match(substr(rest, size + 1), /\/\*|\*\//) && (size += RSTART + 1);) if (substr(rest, size, 1) == "*") nested++; else if (!nested--) break
                is_code = !RSTART; nested = 0
              } else if (match(rest, /^\$([A-Za-z_][A-Za-z0-9_]*)?\$/)) size = 2 * RLENGTH - 1 + index(substr(rest, RLENGTH + 1), substr(rest, 1, RLENGTH))
              else if (match(rest, /^([eE]'([^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|::|[A-Za-z0-9_][A-Za-z0-9_$]*)/)) size = RLENGTH
              else if (match(rest, /^:([a-z][A-Za-z0-9_]*|'[a-z][a-z0-9_]*'|"[a-z][a-z0-9_]*")/)) {
                size = RLENGTH; name = token = substr(rest, 1, size); gsub(/[:'"]/, "", name); words++
                value = (token ~ /'/ ? "quote_literal" : token ~ /"/ ? "quote_ident" : "") "(p->>'" name "')"
                add("case when p->'" name "' is null then " text(token) " else coalesce(" value ", 'NULL') end")
                continue
              }
              token = substr(rest, 1, size); depth += (token == "(") - (token == ")")
              # The server splits what follows the beginning of a function's body.
              if (tolower(last " " token) == "begin atomic") depth++
              if (is_code) last = token
              if (token == ";" && !depth) finish(); else { plain = plain token; words += is_code }
            }
            words += !count; finish()
            print ") statements(n, sql) order by n \\gexec"
          }
          END
          printf '%s\n' "${input.sql}" | LC_ALL=C awk -f "$work/awk" >"$work/script"
          psql --no-psqlrc --no-password --no-align --output "$work/answer" --single-transaction --set ON_ERROR_STOP=1 \
            --file "$work/script" --dbname "${input.database}"
          # The last line is such as `INSERT 0 2`, `(2 rows)` or `CREATE TABLE`.
          { echo 0; tail -n 1 "$work/answer" | grep -Eo '[0-9]+'; } | tail -n 1
  output: {changed: "${int(steps.psql.output.stdout.lines().reverse()[0])}"}
