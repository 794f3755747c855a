# A service on Kubernetes moves to a second set of pods, with a new form of its data. Until the old set is retired, any failure gives
# the traffic back to it.
api_version: quorus/v1
kind: Workflow
metadata:
  name: blue-green-kubernetes
  owner: storage@example.org
  description: Migrates the data to a new set of pods, checks it, and shifts the traffic in stages.
  labels: {example: blue-green-kubernetes}
spec:
  input_schema:
    type: object
    required: [namespace, image, version]
    additionalProperties: false
    properties:
      namespace: {type: string, pattern: '^[a-z0-9-]+$'}
      image: {type: string, pattern: '^[A-Za-z0-9._/:@-]+$'}
      version: {type: string, pattern: '^[A-Za-z0-9._-]+$'}
  constants:
    sets: examples/blue-green-kubernetes/sets.sh
  timeout: 2h
  compensation_timeout: 30m
  concurrency: {key: "${input.namespace}", limit: 1, on_conflict: reject}
  defaults:
    retry: {max_attempts: 3, initial_interval: 2s, jitter: none}
  steps:
    - id: active
      task: {type: exec, queue: kubectl}
      with: {command: [sh, "${constants.sets}", "${input.namespace}", active]}
    - id: sets
      needs: [active]
      set:
        old: "${steps.active.output.stdout}"
        new: "${steps.active.output.stdout == 'blue' ? 'green' : 'blue'}"
    - id: provision
      needs: [sets]
      task: {type: exec, queue: kubectl}
      with: {command: [sh, "${constants.sets}", "${input.namespace}", create, "${steps.sets.output.new}", "${input.image}", "${input.version}"]}
      compensate:
        task: {type: exec, queue: kubectl}
        with: {command: [sh, "${constants.sets}", "${input.namespace}", delete, "${steps.sets.output.new}"]}
    - id: migrate
      needs: [provision]
      task: {type: quorus.container, queue: pods}
      with:
        image: "${input.image}"
        env: &apis
          OLD: "http://catalog-${steps.sets.output.old}.${input.namespace}/cgi-bin/api"
          NEW: "http://catalog-${steps.sets.output.new}.${input.namespace}/cgi-bin/api"
        interpreter: sh
        command: |
          wget -q -O /tmp/rows "$OLD/rows"
          wget -q -O - --post-file /tmp/rows "$NEW/rows"
    - id: checksum
      description: Both sets list the same prices, although they store them differently.
      needs: [migrate]
      task: {type: quorus.container, queue: pods, on_crash: retry}
      with:
        image: "${input.image}"
        env: *apis
        interpreter: sh
        command: |
          wget -q -O /tmp/old "$OLD/prices"
          wget -q -O /tmp/new "$NEW/prices"
          diff /tmp/old /tmp/new >&2
          sha256sum </tmp/new >/tmp/sum
          cut -d ' ' -f 1 /tmp/sum
      retry: {max_attempts: 1}
    - id: smoke
      needs: [checksum]
      task: {type: quorus.container, queue: pods, on_crash: retry}
      with:
        image: "${input.image}"
        env: *apis
        interpreter: sh
        command: |
          wget -q -O - "$NEW/prices/tea" | grep -E '^[0-9]+\.[0-9]{2} '
          wget -q -O - "$NEW/prices/nothing" 2>&1 | grep 404
      retry: {max_attempts: 1}
    - id: stages
      needs: [smoke]
      for_each:
        in: [25, 50, 100]
        max_parallel: 1
        collect: "${int(steps.observe.output.stdout.trim())}"
        steps:
          - id: shift
            task: {type: exec, queue: kubectl}
            with: {command: [sh, "${constants.sets}", "${input.namespace}", shift, "${steps.sets.output.old}", "${steps.sets.output.new}", "${item}"]}
            compensate:
              task: {type: exec, queue: kubectl}
              with: {command: [sh, "${constants.sets}", "${input.namespace}", shift, "${steps.sets.output.old}", "${steps.sets.output.new}", 0]}
          - id: observe
            description: Calls the service 100 times, as clients do. Prints how often the new set has answered.
            needs: [shift]
            task: {type: quorus.container, queue: pods, on_crash: retry}
            with:
              image: "${input.image}"
              env: {API: "http://catalog.${input.namespace}/cgi-bin/api", SET: "${steps.sets.output.new}"}
              interpreter: sh
              command: |
                for _ in $(seq 100); do
                  wget -q -O - "$API/prices/tea" >>/tmp/answers
                  sleep 0.05
                done
                grep -c "from $SET" /tmp/answers
            timeout: 5m
            retry: {max_attempts: 1}
    - id: retire
      needs: [stages]
      point_of_no_return: true
      task: {type: exec, queue: kubectl}
      with: {command: [sh, "${constants.sets}", "${input.namespace}", delete, "${steps.sets.output.old}"]}
  output:
    active: "${steps.sets.output.new}"
    checksum: "${steps.checksum.output.stdout.trim()}"
    shares: "${steps.stages.output.items}"
