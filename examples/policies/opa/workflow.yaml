# Asks Open Policy Agent before it deploys. Only the answer `true` lets the deployment begin.
api_version: quorus/v1
kind: Workflow
metadata:
  name: guarded-deploy
  owner: platform@example.org
  description: Deploys an image if the rules in OPA allow it.
spec:
  timeout: 10m
  # The addresses are no part of the input, because a starter could then choose who is asked.
  constants: {opa: "http://127.0.0.1:8181", api: "http://127.0.0.1:8099"}
  input_schema:
    type: object
    required: [environment, image]
    properties: {environment: {type: string}, image: {type: string}}
  steps:
    - id: ask
      http: {method: POST, url: "${constants.opa}/v1/data/deploys/allow", body: {input: "${input}"}, allow_private: true}
      retry: {max_attempts: 2, initial_interval: 1s}
      timeout: 1m
    - id: refuse
      needs: [ask]
      # OPA answers an undefined rule with 200 and without `result`.
      if: "steps.ask.output.body.?result.orValue(false) != true"
      fail: {type: NotAllowed, message: "OPA does not allow ${input.image} in ${input.environment}"}
    - id: deploy
      needs: [refuse]
      http: {method: POST, url: "${constants.api}/deployments", body: "${input}", allow_private: true}
      timeout: 5m
