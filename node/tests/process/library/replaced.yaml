api_version: quorus/v1
kind: Workflow
metadata: {name: sqlite}
spec:
  steps:
    - {id: go, signal: {name: go}}
    - id: it
      needs: [go]
      use: quorus/sqlite
      with:
        database: "${steps.go.output.database}"
        sql: create table notes (text); insert into notes values (:text); select text from notes
        parameters: {text: stored}
  output: "${steps.it.output}"
---
api_version: quorus/v1
kind: Workflow
metadata: {name: postgres-execute}
spec:
  steps:
    - {id: go, signal: {name: go}}
    - id: it
      needs: [go]
      use: quorus/postgres-execute
      with: {sql: delete from notes}
  output: "${steps.it.output}"
---
api_version: quorus/v1
kind: Workflow
metadata: {name: postgres-query}
spec:
  steps:
    - {id: go, signal: {name: go}}
    - id: it
      needs: [go]
      use: quorus/postgres-query
      with: {sql: select 1}
  output: "${steps.it.output}"
