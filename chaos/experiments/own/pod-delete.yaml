title: Our runs survive the loss of a pod
description: One pod of a Helm installation is deleted while our runs are in progress. All of them should succeed.
tags: [own-cluster, kubernetes]
configuration:
  pod: {type: env, key: QUORUS_CHAOS_POD}
  kube_namespace: default
steady-state-hypothesis:
  title: The pod is ready
  probes:
    - type: probe
      name: Wait until the pod is ready
      tolerance: 0
      provider:
        type: process
        path: kubectl
        arguments: [--namespace, "${kube_namespace}", wait, --for=condition=Ready, "pod/${pod}", --timeout=180s]
        timeout: 200
method:
  - type: action
    name: Delete the pod
    fault: pod ${pod}
    provider: {type: process, path: kubectl, arguments: [--namespace, "${kube_namespace}", delete, pod, "${pod}"], timeout: 200}
    pauses: {after: 5}
extensions:
  - name: quorus
    blast_radius: One pod, which Kubernetes starts again.
    abort_conditions: [Another pod is not ready]
    runs_of: ""
    end_within_seconds: 300
    bound_seconds: 1200
