api_version: quorus/v1
kind: Template
metadata:
  name: sql
  namespace: quorus
  description: Executes statements in PostgreSQL, MySQL or SQLite, all or none, with bound parameters
spec:
  input_schema:
    required: [database, sql]
    additionalProperties: false
    properties:
      database: {type: string, minLength: 1, description: "postgresql://USER@HOST/NAME, mysql://USER@HOST/NAME or sqlite:PATH"}
      password: {type: string, default: "", description: "the password, as a secret"}
      sql: {type: string, minLength: 1, description: "the statements; `:name` stands for a parameter"}
      parameters: {type: object, default: {}, description: "values by name, secrets included"}
      read_only: {type: boolean, default: false, description: "true for queries, which then can change nothing and may be repeated"}
      transaction: {type: boolean, default: true, description: false commits each statement by itself}
      file:
        type: string
        default: ""
        pattern: '^([A-Za-z0-9_][A-Za-z0-9_.-]*\.(csv|jsonl))?$'
        description: a name such as rows.csv or rows.jsonl, to get the rows as a file
  steps:
    - id: sql
      # With `read_only`, Quorus leaves out `on_crash`.
      task: {type: exec, on_crash: fail}
      read_only: "${input.read_only}"
      with:
        command: [quorus-sql]
        workdir: .
        stdin:
          database: "${input.database}"
          password: "${input.password}"
          sql: "${input.sql}"
          parameters: "${input.parameters}"
          read_only: "${input.read_only}"
          transaction: "${input.transaction}"
          file: "${input.file}"
        results: {rows: {json: true}, count: {json: true}, changed: {json: true}, code: {default: ""}}
        files: {out: "${input.file == '' ? [] : [input.file]}"}
  output:
    rows: "${steps.sql.output.results.rows}"
    count: "${steps.sql.output.results.count}"
    changed: "${steps.sql.output.results.changed}"
    file: "${input.file == '' ? null : steps.sql.output.files[input.file]}"
