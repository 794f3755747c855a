// Plays a function in memory, and shows the result.

import type { JournalEntry } from "../client/views.js";
import { type Entry, type Failed, REPLY } from "../durable/entry.js";
import { detailsOf } from "../durable/errors.js";
import type { Serialized } from "../json.js";
import { decode, encode } from "../payload.js";
import type { Task } from "../worker/task.js";
import { Run } from "./run.js";
import { type PlayOptions, Stage } from "./stage.js";

/** What a function has replied to a signal. */
export interface PlayedReply {
  readonly value?: unknown;
  readonly error?: { readonly type: string; readonly message: string };
}

/** The result of {@link play}. */
export interface Played<Output = unknown> {
  /**
   * `waiting` if the function waits for a signal that is not among the `signals`. `needs_attention` if an undo has
   * failed, or the failure is held. `blocked` if a repairable function has a mistake, which `failure` describes.
   */
  readonly status: "succeeded" | "failed" | "cancelled" | "waiting" | "needs_attention" | "blocked";
  readonly output: Output | undefined;
  readonly failure: { readonly type: string; readonly message: string; readonly details: unknown } | undefined;
  /** Of the last round. */
  readonly journal: readonly JournalEntry[];
  /** How often the function has continued with a new input. */
  readonly round: number;
  /** All values of each name, oldest first. */
  readonly published: Readonly<Record<string, readonly unknown[]>>;
  /** By the `id` of the signal. */
  readonly replies: Readonly<Record<string, PlayedReply>>;
  /** The names of the steps that were undone, in the order of the undoing. */
  readonly undone: readonly string[];
  /** Why an undo has failed for good. */
  readonly undoFailure: Played["failure"];
  readonly logs: readonly string[];
  /** The time at the end. Only waits move the clock. */
  readonly endedAt: Date;
}

/**
 * Runs a function with its journal in memory, and skips the time of its waits. It needs no node. As in a cluster, each
 * wait ends an attempt, failed attempts are repeated, and steps are undone after a failure or a cancellation.
 *
 * @example
 * const { output, published } = await play(remind, "ada", { signals: [{ name: "reply", value: "yes", at: "2d" }] });
 */
export async function play<Input, Output>(
  task: Task<Input, Output>,
  input: NoInfer<Input>,
  options: PlayOptions = {},
): Promise<Played<Serialized<Awaited<Output>>>> {
  const stage = new Stage(options);
  const run = new Run(stage, task as Task<never>, encode(input), "play");
  while (!run.hasEnded) {
    if (await run.proceed()) continue;
    if (run.dueMs === Infinity) break;
    stage.nowMs = run.dueMs;
  }
  const published = new Map<string, unknown[]>();
  const replies = new Map<string, PlayedReply>();
  for (const { name, value = "null", signalId } of run.published) {
    if (name === REPLY && signalId) replies.set(signalId, decode(value) as PlayedReply);
    else (published.get(name) ?? published.set(name, []).get(name)!).push(decode(value));
  }
  const shown = (failure: Failed | undefined) =>
    failure && { type: failure.type, message: failure.message, details: detailsOf(failure) };
  return {
    status: run.status,
    output: (run.output && decode(run.output)) as never,
    failure: shown(run.failure),
    journal: run.journal.map(viewOf),
    round: run.round,
    published: Object.fromEntries(published),
    replies: Object.fromEntries(replies),
    undone: run.undone,
    undoFailure: shown(run.undoFailure),
    logs: stage.logs,
    endedAt: new Date(stage.nowMs),
  };
}

function viewOf(entry: Entry): JournalEntry {
  const { kind, name, value, undo = "", signal = "", sender = "", childRunId = "" } = entry;
  const brief = ({ type, message }: Failed) => ({ type, message });
  const result = { value: value && decode(value), failure: entry.failure && brief(entry.failure) };
  const times = { startedAt: new Date(entry.startedMs), endedAt: new Date(entry.endedMs) };
  return { kind, name, ...result, ...times, undo, signal, sender, childRunId };
}
