// Converts between the messages of the API and those of the two threads.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import type { Entry, Failed, Suspension } from "../../durable/entry.js";
import { type JournalEntry, JournalKind } from "../../gen/quorus/v1/journal_pb.js";
import type { Task, TaskOutcomeSchema, WorkRequestSchema } from "../../gen/quorus/v1/worker_pb.js";
import { asBuffer, type Encoded, fromPayload, toPayload } from "../../payload.js";
import { type Assignment, isAppend, type Lease, type Outcome, type Stored } from "../protocol.js";
import type { Ended, Progress } from "./leases.js";

export type Request = NonNullable<MessageInitShape<typeof WorkRequestSchema>["message"]>;

const KINDS = { step: JournalKind.STEP, wait: JournalKind.WAIT, publish: JournalKind.PUBLISH };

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
      return { case: "failed", value: failureMessage(ending.failure) };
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
  return { journal: { offset: stored.offset, entries: stored.entries.map(entryMessage) } };
}

function entryOf(entry: JournalEntry): Entry {
  const { kind, name, call, after, value, failure, startedAt, endedAt, undo, signal, sender, childRunId } = entry;
  return {
    kind: kind === JournalKind.WAIT ? "wait" : kind === JournalKind.PUBLISH ? "publish" : "step",
    name,
    call,
    after,
    fingerprint: asBuffer(entry.fingerprint).toString("hex"),
    startedMs: startedAt ? timestampMs(startedAt) : 0,
    endedMs: endedAt ? timestampMs(endedAt) : 0,
    value: value && fromPayload(value),
    failure: failure && {
      type: failure.type,
      message: failure.message,
      details: failure.details && fromPayload(failure.details),
    },
    undo,
    signal,
    sender,
    childRunId,
  };
}

function callMessage({ kind, name, call, after, fingerprint, undo }: Entry) {
  return { kind: KINDS[kind], name, call, after, fingerprint: Buffer.from(fingerprint, "hex"), undo };
}

function entryMessage(entry: Entry) {
  return {
    ...callMessage(entry),
    value: optional(entry.value),
    failure: entry.failure && failureMessage(entry.failure),
    startedAt: timestampFromMs(entry.startedMs),
    endedAt: timestampFromMs(entry.endedMs),
  };
}

function failureMessage(failure: Failed) {
  return { ...failure, details: optional(failure.details) };
}

function suspendedMessage({ journalLength, entry, wait }: Suspension) {
  const { forMs, untilMs, signals = [], child, childInput } = wait;
  const until = untilMs === undefined ? undefined : ({ case: "until", value: timestampFromMs(untilMs) } as const);
  const time = forMs === undefined ? until : ({ case: "forMs", value: BigInt(forMs) } as const);
  const childRun = { child, childInput: optional(childInput) };
  return { journalLength, entry: callMessage(entry), time, signals: [...signals], ...childRun };
}

function optional(value: Encoded | undefined) {
  return value === undefined ? undefined : toPayload(value);
}
