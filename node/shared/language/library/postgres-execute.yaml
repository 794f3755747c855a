api_version: quorus/v1
kind: Template
metadata:
  name: postgres-execute
  namespace: quorus
  description: Executes statements in PostgreSQL, all or none; the worker needs psql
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
        additionalProperties: {type: [string, number, boolean, object, array]}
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
          script=$(mktemp); trap 'rm -f "$script"' EXIT
          # The parameters become variables of psql, which quotes them where the statement has :'name'.
          cat >"$script" <<'END'
          \set quorus_json `cat`
          select 'select ' || coalesce(string_agg(format('%L as %I', value, key), ', '), '1 as quorus_none') as quorus_select
            from json_each_text(:'quorus_json') \gset
          :quorus_select \gset
          END
          printf '%s\n' "${input.sql}" >>"$script"
          psql --no-psqlrc --no-password --quiet --output /dev/null --single-transaction --set ON_ERROR_STOP=1 \
            --file "$script" --command '\echo :ROW_COUNT' --dbname "${input.database}"
  output: {changed: "${int(steps.psql.output.stdout.lines().reverse()[0])}"}
