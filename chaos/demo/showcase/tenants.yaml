api_version: quorus/v1
kind: Workflow
metadata:
  name: provision-region
  owner: platform@example.org
  runbook: "https://runbooks.example.org/tenants"
  description: Makes the network, the database and the servers of a tenant in one region.
  labels: {team: platform}
spec:
  input_schema:
    type: object
    required: [tenant, region]
    properties: {tenant: {type: string}, region: {type: string}}
  steps:
    - id: network
      task: {type: exec}
      with: {command: 'sleep 0.4; echo "made the network of ${input.tenant} in ${input.region}"'}
      compensate: {task: {type: exec}, with: {command: echo deleted the network}}
    - id: database
      needs: [network]
      task: {type: exec}
      with: {command: "sleep 1.2; echo the database accepts connections"}
    - id: servers
      needs: [network]
      task: {type: exec}
      with: {command: "sleep 0.6; echo 3 servers are ready"}
  output: {address: "${input.tenant}.${input.region}.example.org"}
---
api_version: quorus/v1
kind: Workflow
metadata:
  name: onboard-tenant
  owner: platform@example.org
  runbook: "https://runbooks.example.org/tenants"
  description: Waits for the contract, and provisions two regions in child runs.
  labels: {team: platform, manual_minutes: "90"}
spec:
  input_schema:
    type: object
    required: [tenant]
    properties: {tenant: {type: string, title: Tenant}}
  signals: {signed: {type: object}}
  steps:
    - id: contract
      signal: {name: signed}
      timeout: 14d
    - id: primary
      needs: [contract]
      workflow: {name: provision-region, compensate_child: true}
      with: {tenant: "${input.tenant}", region: eu-west}
    - id: standby
      needs: [contract]
      workflow: {name: provision-region, compensate_child: true}
      with: {tenant: "${input.tenant}", region: us-east}
    - id: publish
      needs: [primary, standby]
      group:
        steps:
          - id: dns
            task: {type: exec}
            with: {command: 'echo "${input.tenant}.example.org points to ${steps.primary.output.address}"'}
          - id: propagate
            needs: [dns]
            wait: {for: 1s}
    - id: welcome
      needs: [publish]
      task: {type: exec}
      with: {command: 'echo "sent the welcome message to ${input.tenant}"'}
