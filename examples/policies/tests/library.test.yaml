api_version: quorus/v1
kind: WorkflowTest
workflow: workflows/deploy.yaml
policies: ../library
tests:
  - name: a deployment that meets all policies succeeds
    input:
      image: &pinned "shop@sha256:8d9001d32c6a703d95921a77115050f33dd823d3f1730bd35215dcbecad6dc20"
      previous: *pinned
      chat: &chat "https://chat.example.org"
    labels: {ticket: SHOP-7}
    actions: &approve [{approve: {step: sign_off, by: ann, roles: [release_managers]}}]
    expect: {status: succeeded, denied: [], violated: []}
  - name: other namespaces are not judged
    workflow: workflows/experiment.yaml
    labels: {team: payments}
    expect: {status: succeeded, denied: [], violated: []}

  - name: an image with a tag is denied, and earlier steps are compensated
    input: {image: "shop:7", previous: *pinned, chat: *chat}
    actions: *approve
    expect: {status: failed, denied: pinned-images, attempts: [migrate], compensations: [migrate]}
  - name: a part of a digest is not enough
    input: {image: "shop@sha256:latest", previous: *pinned, chat: *chat}
    actions: *approve
    expect: {denied: pinned-images}
  - name: a compensation may use an image with a tag
    input: {image: "shop:7", previous: "shop:6", chat: *chat}
    actions: *approve
    expect: {denied: pinned-images, violated: pinned-images, steps: {"migrate:compensate": succeeded}}

  - name: a host of another domain is denied
    input: {image: *pinned, previous: *pinned, chat: "https://chat.example.net"}
    actions: *approve
    expect: {denied: allowed-hosts, attempts: [migrate, deploy]}
  - name: a host whose name only ends like the domain is denied
    input: {image: *pinned, previous: *pinned, chat: "https://not-example.org"}
    actions: *approve
    expect: {denied: allowed-hosts}
  - name: the domain in front of an @ is not the host
    input: {image: *pinned, previous: *pinned, chat: "https://chat.example.org@example.net"}
    actions: *approve
    expect: {denied: allowed-hosts}

  - name: a starter can't change the team
    labels: {team: payments}
    expect: {denied: fixed-labels}
  - name: a starter can't add an environment
    labels: {environment: test}
    expect: {denied: fixed-labels}

  - name: an approval that can be skipped does not count
    workflow: workflows/hotfix.yaml
    expect: {denied: approval-before-production}

  - name: a workflow needs an owner
    workflow: workflows/without-owner.yaml
    expect: {denied: owner-and-timeout}
  - name: a workflow needs a timeout
    workflow: workflows/without-timeout.yaml
    expect: {denied: owner-and-timeout}
