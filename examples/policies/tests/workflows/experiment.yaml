# Would violate all policies of the library, but is not in the namespace `prod`.
api_version: quorus/v1
kind: Workflow
metadata: {name: experiment, namespace: lab, labels: {team: shop}}
spec:
  steps:
    - {id: deploy, task: {type: deploy, queue: deploy}, with: {image: "shop:latest"}}
    - {id: announce, needs: [deploy], http: {url: "https://chat.example.net/messages"}}
