// Converts between the messages of the API and those of the two threads.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { Task, TaskOutcomeSchema, WorkRequestSchema } from "../../gen/quorus/v1/worker_pb.js";
import { asBuffer, type Encoded, fromPayload, toPayload } from "../../payload.js";
import type { Assignment, Lease, Outcome } from "../protocol.js";
import type { Ended, Progress } from "./leases.js";

export type Request = NonNullable<MessageInitShape<typeof WorkRequestSchema>["message"]>;

export function leaseOf(bytes: Uint8Array): Lease {
  return asBuffer(bytes).toString("latin1");
}

export function bytesOf(lease: Lease): Uint8Array {
  return Buffer.from(lease, "latin1");
}

export function assignmentOf(task: Task, lease: Lease): Assignment {
  const { input, checkpoint } = task;
  return {
    ...task,
    lease,
    input: input ? fromPayload(input) : "null",
    checkpoint: checkpoint && fromPayload(checkpoint),
  };
}

export function heartbeat(id: number, leases: readonly Lease[], progress: readonly Progress[]): Request {
  const value = {
    id: BigInt(id),
    leases: leases.map(bytesOf),
    progress: progress.map(({ lease, checkpoint, logs, usage }) => ({
      lease: bytesOf(lease),
      checkpoint: optional(checkpoint),
      logs: logs.map(({ timeMs, text, number }) => ({ timeMs: BigInt(timeMs), stream: "worker", text, number })),
      usage,
    })),
  };
  return { case: "heartbeat", value };
}

export function outcome(lease: Lease, ended: Ended): Request {
  return { case: "outcome", value: { lease: bytesOf(lease), result: resultOf(ended.outcome), usage: ended.usage } };
}

function resultOf(ending: Outcome): MessageInitShape<typeof TaskOutcomeSchema>["result"] {
  switch (ending.kind) {
    case "succeeded":
      return { case: "succeeded", value: toPayload(ending.output) };
    case "failed":
      return { case: "failed", value: { ...ending.failure, details: optional(ending.failure.details) } };
    case "cancelled":
      return { case: "cancelled", value: { nothingDone: ending.nothingDone } };
    case "released":
      return { case: "released", value: { checkpoint: optional(ending.checkpoint) } };
  }
}

function optional(value: Encoded | undefined) {
  return value === undefined ? undefined : toPayload(value);
}
