api_version: quorus/v1
kind: Template
metadata:
  name: postgres-query
  namespace: quorus
  description: Reads rows from PostgreSQL, in a transaction that can change nothing; the worker needs psql. Prefer quorus/sql
spec:
  input_schema:
    required: [sql]
    additionalProperties: false
    properties:
      sql: {type: string, description: "one query; `:'name'` stands for a parameter"}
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
      task: {type: exec}
      read_only: true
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
            printf "select replace(:'quorus_query', 'SQL', string_agg(sql, E'\\n;' order by n)) from given, lateral (values "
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
            print ") statements(n, sql) \\gexec"
          }
          END
          printf '%s\n' "${input.sql}" | LC_ALL=C awk -f "$work/awk" >"$work/script"
          # The first line of the answer is a name that two columns with different values have. The rows follow.
          query="with quorus_rows as (select coalesce(json_agg(quorus_row), '[]') list from (SQL
            ) quorus_row) select concat((select key from json_array_elements(list) with ordinality one(members, n), json_each(members)
            group by n, key having min(value::text) <> max(value::text) limit 1), E'\\n', list) from quorus_rows"
          status=0
          psql --no-psqlrc --no-password --quiet --no-align --tuples-only --single-transaction --set ON_ERROR_STOP=1 --set VERBOSITY=verbose \
            --set quorus_query="$query" --command 'set transaction read only' --file "$work/script" --dbname "${input.database}" \
            >"$work/answer" 2>"$work/errors" || status=$?
          read -r twice <"$work/answer" || true
          if [ -n "$twice" ]; then status=3; printf 'ERROR:  42701: two columns have the name %s; give one another name with `as`\n' "$twice" >>"$work/errors"; fi
          cat "$work/errors" >&2
          # Another attempt would make the same mistake.
          if grep -Eq ':  (0A|22|25|3F|42)...: ' "$work/errors"; then echo '{"retryable": false}' >"$${QUORUS_FAILURE:-/dev/null}"; fi
          [ "$status" = 0 ] || exit "$status"
          sed 1d "$work/answer"
          if sed 's/\\.//g; s/"[^"]*"//g' "$work/answer" | grep -Eo '[0-9]+\.[0-9]*[1-9]' | tr -d . | grep -Eq '[1-9][0-9]{15}'; then
            echo 'a number with more than 15 digits may be rounded; cast it to a text, or use quorus/sql' >&2
          fi
    - id: size
      needs: [psql]
      if: has(steps.psql.output.incomplete) && 'json' in steps.psql.output.incomplete
      fail: {type: SqlResultTooLarge, message: "the rows are too large for an output; select less, or use `quorus/sql` with `file`"}
  output: {rows: "${steps.psql.output.json}"}
