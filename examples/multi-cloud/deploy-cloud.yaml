# The child: one region of one cloud.
api_version: quorus/v1
kind: Workflow
metadata: {name: deploy-cloud, description: Deploys to a region of a cloud., labels: {example: multi-cloud}}
spec:
  timeout: 1h
  defaults:
    allow_private: true
    retry: {max_attempts: 3, initial_interval: 10s, jitter: none}
  steps:
    - id: apply
      http: {method: POST, url: "${input.api}/${input.cloud}/deployments", body: {version: "${input.version}"}}
      compensate:
        http: {method: DELETE, url: "${input.api}/${input.cloud}/deployments/${input.version}", expect: [2xx, 404]}
    - id: healthy
      needs: [apply]
      http: {url: "${input.api}/${input.cloud}/health"}
      retry: {max_attempts: 5, initial_interval: 10s, jitter: none}
  output: {url: "${input.api}/${input.cloud}"}
