// Shows messages of the API as plain objects: payloads as values, times as dates, and enums as the words of
// `quorus -o json`. Types and conversion follow the generated code, so new fields need no change here.

import type { DescEnum, DescMessage, Message, MessageShape } from "@bufbuild/protobuf";
import { type Timestamp, timestampDate, TimestampSchema } from "@bufbuild/protobuf/wkt";
import type { Kind } from "../durable/entry.js";
import * as common from "../gen/quorus/v1/common_pb.js";
import type { JournalKind } from "../gen/quorus/v1/journal_pb.js";
import type { StepLogLine } from "../gen/quorus/v1/log_pb.js";
import type * as runs from "../gen/quorus/v1/run_pb.js";

/** The status of a run, such as `"running"` or `"succeeded"`. */
export type RunStatus = Lowercase<keyof typeof common.RunStatus>;
/** The status of a step, such as `"queued"` or `"succeeded"`. */
export type StepStatus = Lowercase<keyof typeof common.StepStatus>;
/** The type of an event, such as `"step_ended"`. */
export type EventType = Lowercase<keyof typeof runs.EventType>;

/** A message of the API as a plain object. */
export type View<M> = { readonly [K in keyof M as Exclude<K, `$${string}` | "references" | "moreSteps">]: Field<M[K]> };

// prettier-ignore
type Field<T> =
  // The compiler lets `number` extend each enum, so they are compared as strings.
  `${number}` extends `${T & number}` ? T :
  T extends common.RunStatus ? RunStatus :
  T extends common.StepStatus ? StepStatus :
  T extends common.CompensationState ? Lowercase<keyof typeof common.CompensationState> :
  T extends runs.EventType ? EventType :
  T extends JournalKind ? Lowercase<keyof typeof JournalKind> :
  T extends common.Payload ? unknown :
  T extends Timestamp ? Date :
  T extends Message ? View<T> :
  T extends (infer Element)[] ? readonly Field<Element>[] :
  T;

/** One execution of a workflow. */
export interface Run extends View<common.Run> {}
/** The state of a step of a run. */
export interface StepState extends View<common.StepState> {}
/** Why an attempt, a step or a run failed. */
export interface Failure extends View<common.Failure> {}
/** One recorded fact about a run. */
export interface RunEvent extends View<runs.HistoryEvent> {}
/** A line that an attempt wrote. */
export interface LogLine extends View<StepLogLine> {}

/** A call of a durable function that has ended, or what has happened in between. */
export interface JournalEntry {
  readonly kind: Kind;
  readonly name: string;
  /** The result of a step, the value of a signal, the output of a child run, or the published value. */
  readonly value: unknown;
  readonly failure: { readonly type: string; readonly message: string } | undefined;
  readonly startedAt: Date;
  readonly endedAt: Date;
  /** The name of the function that undoes the step. This text and the following ones may be empty. */
  readonly undo: string;
  /** The signal that ended a wait. */
  readonly signal: string;
  readonly sender: string;
  readonly childRunId: string;
}

/** Converts a message. `read` returns the value of a payload. */
export async function view<D extends DescMessage>(
  schema: D,
  message: MessageShape<D>,
  read: (payload: common.Payload) => Promise<unknown>,
): Promise<View<MessageShape<D>>> {
  const payloads: { holder: Record<string, unknown>; name: string; payload: common.Payload }[] = [];

  function convert({ fields }: DescMessage, source: Record<string, unknown>): unknown {
    const holder: Record<string, unknown> = {};
    for (const field of fields) {
      const name = field.localName;
      const value = source[name];
      if (value === undefined || name === "references" || name === "moreSteps") continue;
      if (field.message === common.PayloadSchema) {
        payloads.push({ holder, name, payload: value as common.Payload });
        continue;
      }
      const one = (item: unknown): unknown => {
        if (field.enum) return word(field.enum, item as number);
        if (field.message === TimestampSchema) return timestampDate(item as Timestamp);
        return field.message ? convert(field.message, item as Record<string, unknown>) : item;
      };
      holder[name] = Array.isArray(value) ? value.map(one) : one(value);
    }
    return holder;
  }

  const result = convert(schema, message);
  for (const { holder, name, payload } of payloads) holder[name] = await read(payload);
  return result as View<MessageShape<D>>;
}

/** A newer node may send a value that this version does not know. */
function word(schema: DescEnum, value: number): string {
  return schema.value[value]?.localName.toLowerCase() ?? "unspecified";
}
