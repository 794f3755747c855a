api_version: quorus/v1
kind: Template
metadata:
  name: postgres-query
  namespace: quorus
  description: Reads rows from PostgreSQL, in a transaction that can change nothing; the worker needs psql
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
        additionalProperties: {type: [string, number, boolean, object, array]}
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
          script=$(mktemp); trap 'rm -f "$script"' EXIT
          # The parameters become variables of psql, which quotes them where the statement has :'name'.
          cat >"$script" <<'END'
          \set quorus_json `cat`
          select 'select ' || coalesce(string_agg(format('%L as %I', value, key), ', '), '1 as quorus_none') as quorus_select
            from json_each_text(:'quorus_json') \gset
          :quorus_select \gset
          END
          printf 'set transaction read only;\nselect coalesce(json_agg(quorus_row), %s) from (\n%s\n) quorus_row;\n' "'[]'" \
            "${input.sql.trim().endsWith(';') ? input.sql.trim().substring(0, size(input.sql.trim()) - 1) : input.sql}" >>"$script"
          psql --no-psqlrc --no-password --quiet --no-align --tuples-only --single-transaction --set ON_ERROR_STOP=1 \
            --file "$script" --dbname "${input.database}"
  output: {rows: "${steps.psql.output.json}"}
