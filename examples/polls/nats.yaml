# Starts a run for each message in a stream of NATS JetStream. A worker of the queue `nats` needs python3.
api_version: quorus/v1
kind: Trigger
metadata: {name: new-messages}
spec:
  poll:
    workflow: read-stream
    every: 5s
    input: {server: "nats://127.0.0.1:4222", stream: ORDERS, subject: "orders.>"}
  # A stream that is made anew counts from 1 again, so the time is a part of the id.
  event_id: "${event.body.sequence}@${event.body.time}"
  start: {workflow: handle-message}
---
api_version: quorus/v1
kind: Workflow
metadata:
  name: read-stream
  description: Reads the messages of a stream that follow the cursor
spec:
  input_schema:
    required: [server, stream]
    properties:
      server: {type: string, description: "nats://HOST:PORT, or tls://HOST:PORT"}
      stream: {type: string, pattern: '^[^\s.*>]+$'}
      subject: {type: string, default: ">"}
      batch: {type: integer, minimum: 1, default: 100}
      cursor: {description: "`next`: the sequence number to read; `time`: that of the last message; `created`: when the stream was made", default: {}}
  steps:
    - id: read
      task: {type: exec, queue: nats}
      read_only: true
      with:
        command: [python3, examples/polls/read_stream.py]
        stdin: "${input}"
  output: "${steps.read.output.json}"
---
api_version: quorus/v1
kind: Workflow
metadata:
  name: handle-message
  description: Stands for the work on one message
spec:
  steps:
    - {id: note, set: "message ${input.sequence} of ${input.subject} has ${input.bytes} bytes"}
  output: "${input}"
