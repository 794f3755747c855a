// Converts between the messages of the API and those of the two threads.

import type { MessageInitShape } from "@bufbuild/protobuf";
import {
  entryMessage,
  entryOf,
  failureMessage,
  optional,
  suspendedMessage,
  waitsMessage,
} from "../../durable/messages.js";
import type { Task, TaskOutcomeSchema, WorkRequestSchema } from "../../gen/quorus/v1/worker_pb.js";
import { asBuffer, fromPayload, toPayload } from "../../payload.js";
import { type Assignment, isAppend, type Lease, type Outcome, type Stored } from "../protocol.js";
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
    journal: task.journal.map(entryOf),
    undo: task.undo.map(entryOf),
  };
}

export function heartbeat(id: number, leases: readonly Lease[], progress: readonly Progress[]): Request {
  const value = {
    id: BigInt(id),
    leases: leases.map(bytesOf),
    progress: progress.map(({ lease, checkpoint, logs, usage }) => ({
      lease: bytesOf(lease),
      ...progressOf(checkpoint),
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
    case "blocked":
      return { case: ending.kind, value: failureMessage(ending.failure) };
    case "continued":
      return { case: "continued", value: { input: toPayload(ending.input), ...ending.flags } };
    case "suspended":
      return { case: "suspended", value: suspendedMessage(ending) };
    case "cancelled":
      return { case: "cancelled", value: { nothingDone: ending.nothingDone } };
    case "released":
      return { case: "released", value: { checkpoint: optional(ending.checkpoint) } };
  }
}

function progressOf(stored: Stored | undefined) {
  if (stored === undefined || !isAppend(stored)) return { checkpoint: optional(stored) };
  const { offset, entries, poll } = stored;
  return { journal: { offset, entries: entries.map(entryMessage), poll: poll && waitsMessage(poll) } };
}
