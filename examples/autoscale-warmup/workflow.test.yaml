api_version: quorus/v1
kind: WorkflowTest
tests:
  - name: capacity is there before the event and gone after it
    start: 2026-06-01T08:00:00Z
    input: &input
      {service: shop, warm_at: "2026-06-01T09:00:00Z", normal: 2, stages: [4, 6, 8], lasts: 2h, api: "https://api.example.org", prometheus: "https://prometheus.example.org"}
    steps:
      ready: {samples: [2, 3, 8]}
      fast: {samples: [1.2, 0.2]}
    expect:
      status: succeeded
      order: [lead_time, stages, fast, event, scale_down]
      compensations: []
      takes: {at_least: 3h, at_most: 3h5m}
  - name: stages are 20 seconds apart, even if the replicas are ready at once
    start: 2026-06-01T09:00:00Z
    input: {<<: *input, lasts: 1s}
    steps:
      ready: {samples: [8]}
      fast: {samples: [0.2]}
    expect:
      status: succeeded
      takes: {at_least: 56s, at_most: 57s}   # 2 × 20 s between the stages, 15 s for `fast`, 1 s for the event
  - name: a stage that never gets ready is the last one, and the capacity is given back
    start: 2026-06-01T09:00:00Z
    input: *input
    steps:
      ready: {samples: [5]}
    expect:
      status: failed
      failure: {type: QuorusStepTimeout}
      attempts: ["stages[0].scale_up", "stages[0].ready", "stages[0].fill_caches", "stages[1].scale_up", "stages[1].ready"]
      compensations: [stages]
  - name: a service that is far too slow is scaled down at once
    start: 2026-06-01T09:00:00Z
    input: *input
    steps:
      ready: {samples: [8]}
      fast: {samples: [0.3, 9.0]}
    expect:
      status: failed
      failure: {type: QuorusGateFailed}
      compensations: [stages]
