# Training on machines that may be taken away at any time. Each epoch is a checkpoint; after more than three preemptions, or two minutes without a
# machine, the task moves to machines that stay, and goes on from the last epoch.
api_version: quorus/v1
kind: Workflow
metadata:
  name: spot-training
  owner: ml@example.org
  description: Trains a model on spot machines with a fallback to on-demand ones.
  labels: {example: spot-training}
spec:
  timeout: 2d
  steps:
    - id: dataset
      task: {type: exec, queue: on_demand}
      with: {command: [echo, "prepare ${input.dataset}"]}
      retry: {max_attempts: 3, initial_interval: 10s, jitter: none}
    - id: train
      needs: [dataset]
      task:
        type: exec
        priority: 4
        selectors: {gpu: "a100"}
        pools:
          - {queue: spot, max_preemptions: 3, max_wait: 2m}
          - {queue: on_demand}
      with:
        stop_on_error: true
        command: |
          epoch=$(tail -n 1 "$QUORUS_CHECKPOINT_FILE")    # of the attempt before, if there was one
          while [ "$((epoch + 0))" -lt 5 ]; do
            sleep 1    # here it would learn
            epoch=$((epoch + 1))
            echo "epoch $epoch is done" >&2
            echo "$epoch" >>"$QUORUS_CHECKPOINT_FILE"
          done
          echo '{"accuracy": 0.93}'
      timeout: 24h
      attempt_timeout: 12h
      heartbeat_timeout: 5m
      retry: {max_attempts: 3, initial_interval: 30s, jitter: none}
    - id: good_enough
      needs: [train]
      if: "steps.train.output.json.accuracy < input.accuracy"
      fail: {type: NotGoodEnough, message: "accuracy is ${steps.train.output.json.accuracy}"}
    - id: publish
      needs: [good_enough]
      task: {type: exec, queue: on_demand}
      with: {command: [echo, "publish ${input.dataset}"]}
      retry: {max_attempts: 3, initial_interval: 10s, jitter: none}
  output: {accuracy: "${steps.train.output.json.accuracy}"}
