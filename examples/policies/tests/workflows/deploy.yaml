# Meets all policies of the library, if its input does.
api_version: quorus/v1
kind: Workflow
metadata: {name: deploy, namespace: prod, owner: shop@example.org, labels: {team: shop}}
spec:
  timeout: 8h
  steps:
    - {id: sign_off, approval: {approvers: [release_managers]}}
    - id: migrate
      needs: [sign_off]
      task: {type: migrate, queue: deploy}
      with: [orders, users]
      compensate:
        task: {type: rollback, queue: deploy}
        with: {image: "${input.previous}"}
    - id: deploy
      needs: [migrate]
      task: {type: deploy, queue: deploy}
      with: {image: "${input.image}"}
    - id: announce
      needs: [deploy]
      http: {method: POST, url: "${input.chat}/messages"}
