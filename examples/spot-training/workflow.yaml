# Training on machines that may be taken away at any time. Each epoch is a checkpoint. After more than three preemptions, or two minutes
# without a machine, the task moves to machines that stay, and continues after the last epoch.
api_version: quorus/v1
kind: Workflow
metadata:
  name: spot-training
  owner: ml@example.org
  description: Trains a model on spot machines with a fallback to on-demand ones.
  labels: {example: spot-training}
spec:
  timeout: 2d
  defaults:
    task: {queue: on_demand}
  steps:
    - id: dataset
      description: 400 points of a grid, with the label 1 for those above a parabola.
      task: {type: exec}
      with:
        command: [awk, "BEGIN { for (n = 0; n < 400; n++) { x = n % 20 / 20; y = int(n * 157 % 400 / 20) / 20; print x, y, (y > x * x) } }"]
    - id: train
      needs: [dataset]
      task:
        type: exec
        selectors: {gpu: a100}
        pools:
          - {queue: spot, max_preemptions: 3, max_wait: 2m}
          - {queue: on_demand}
      with:
        command: [awk, -v, "epochs=${input.epochs}", -f, examples/spot-training/train.awk]
        stdin: "${steps.dataset.output.stdout}"
      timeout: 24h
      attempt_timeout: 12h
      heartbeat_timeout: 5m
    - id: not_good_enough
      needs: [train]
      if: "steps.train.output.json.accuracy < input.accuracy"
      fail: {type: NotGoodEnough, message: "the accuracy is ${steps.train.output.json.accuracy}"}
    - id: publish
      needs: [not_good_enough]
      task: {type: exec}
      with:
        command: 'cat >"${input.model}.new" && mv "${input.model}.new" "${input.model}"'
        stdin: "${steps.train.output.stdout}"
  output: {accuracy: "${steps.train.output.json.accuracy}"}
