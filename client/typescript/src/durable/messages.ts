// Converts entries and waits from and to the messages of the API.

import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import { type JournalEntry, JournalKind } from "../gen/quorus/v1/journal_pb.js";
import { asBuffer, type Encoded, fromPayload, toPayload } from "../payload.js";
import type { Entry, Failed, Kind, ListedWait, Suspension, Waits } from "./entry.js";

export function entryOf(entry: JournalEntry): Entry {
  const { $typeName: _, $unknown: __, kind, fingerprint, value, failure, startedAt, endedAt, ...same } = entry;
  return {
    ...same,
    kind: (kind ? (JournalKind[kind]?.toLowerCase() ?? "step") : "step") as Kind,
    fingerprint: asBuffer(fingerprint).toString("hex"),
    startedMs: startedAt ? timestampMs(startedAt) : 0,
    endedMs: endedAt ? timestampMs(endedAt) : 0,
    value: value && fromPayload(value),
    failure: failure && {
      type: failure.type,
      message: failure.message,
      details: failure.details && fromPayload(failure.details),
    },
  };
}

function callMessage({ kind, name, call, after, fingerprint, undo, begin, repairable, tidiesUp }: Entry) {
  const bytes = Buffer.from(fingerprint, "hex");
  const number = JournalKind[kind.toUpperCase() as Uppercase<Kind>];
  return { kind: number, name, call, after, fingerprint: bytes, undo, begin, repairable, tidiesUp };
}

export function entryMessage(entry: Entry) {
  return {
    ...callMessage(entry),
    child: entry.child,
    signalId: entry.signalId,
    value: optional(entry.value),
    failure: entry.failure && failureMessage(entry.failure),
    startedAt: timestampFromMs(entry.startedMs),
    endedAt: timestampFromMs(entry.endedMs),
  };
}

export function failureMessage(failure: Failed) {
  return { ...failure, details: optional(failure.details) };
}

function waitMessage({ entry, wait: { forMs, untilMs, signals = [] } }: ListedWait) {
  const until = untilMs === undefined ? undefined : ({ case: "until", value: timestampFromMs(untilMs) } as const);
  const time = forMs === undefined ? until : ({ case: "forMs", value: BigInt(forMs) } as const);
  return { entry: callMessage(entry), time, signals: [...signals] };
}

export function waitsMessage({ waits, children }: Waits) {
  return { waits: waits.map(waitMessage), children: [...children] };
}

export function suspendedMessage(suspension: Suspension) {
  const { journalLength } = suspension;
  if ("waits" in suspension) return { journalLength, waits: waitsMessage(suspension) };
  const { child, childInput } = suspension.wait;
  return { journalLength, ...waitMessage(suspension), child, childInput: optional(childInput) };
}

export function optional(value: Encoded | undefined) {
  return value === undefined ? undefined : toPayload(value);
}
