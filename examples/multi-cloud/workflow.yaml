# The same version on several clouds or on none: each is a child run of its own, and a cloud that fails takes the others back.
api_version: quorus/v1
kind: Workflow
metadata:
  name: multi-cloud
  owner: platform@example.org
  description: Deploys to several clouds, all or none.
  labels: {example: multi-cloud}
spec:
  timeout: 4h
  defaults:
    allow_private: true
    retry: {max_attempts: 3, initial_interval: 5s, jitter: none}
  steps:
    - id: primary
      workflow: {name: deploy-cloud, compensate_child: true}
      with: {api: "${input.api}", cloud: "${input.primary}", version: "${input.version}"}
    - id: others
      needs: [primary]
      for_each:
        in: "${input.others}"
        max_parallel: 3
        max_failures: 0
        steps:
          - id: cloud
            workflow: {name: deploy-cloud, compensate_child: true}
            with: {api: "${input.api}", cloud: "${item}", version: "${input.version}"}
    - id: dns
      needs: [others]
      http: {method: PUT, url: "${input.api}/dns", body: {version: "${input.version}"}}
      compensate:
        http: {method: DELETE, url: "${input.api}/dns/${input.version}", expect: [2xx, 404]}
  output: {version: "${input.version}", clouds: "${1 + steps.others.output.succeeded}"}
