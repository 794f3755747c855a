// Plays a function in memory. The attempts are those of a worker. This file has what a cluster would do between them.

import type { JournalEntry } from "../client/views.js";
import { ConfigurationError, QuorusError } from "../errors.js";
import type { Serialized } from "../json.js";
import { decode, type Encoded, encode } from "../payload.js";
import { Secrets } from "../secrets/secrets.js";
import { Attempt, type Host, undoTaskOf } from "../worker/attempt.js";
import { execute, type Tools } from "../worker/execute.js";
import { type Assignment, isAppend, type Outcome, type Report } from "../worker/protocol.js";
import { isTask, nameOfChild, type Task } from "../worker/task.js";
import type { Entry, Failed, Suspension } from "./entry.js";
import { wantsStepCompat } from "./compat.js";
import { detailsOf } from "./errors.js";
import { type Duration, endOf } from "./time.js";

/** The default of a cluster. */
const ATTEMPTS_MAX = 3;
const QUIET = { debug() {}, info() {}, warn() {}, error() {} };

/** A signal for {@link play}. */
export interface PlayedSignal {
  readonly name: string;
  readonly value?: unknown;
  readonly sender?: string;
  /** When it is sent: a time, or a duration after the start. Default: at the start. */
  readonly at?: Duration | Date;
}

/** Options of {@link play}. */
export interface PlayOptions {
  /** The time at which the run starts. Default: now. */
  start?: Date;
  signals?: readonly PlayedSignal[];
  /** A function or a task for each child workflow, by name. Default: the tasks among the `children` are played. */
  children?: Readonly<Record<string, Task<never> | ((input: never) => unknown)>>;
  /** Cancels the run: at a time, a duration after the start, or when the signal is aborted, for example by a step. */
  cancel?: Duration | Date | AbortSignal;
  /** `play` throws after so many attempts, because the function may never end. Each wait needs one. Default: 1000. */
  attemptsMax?: number;
}

/** The result of {@link play}. */
export interface Played<Output = unknown> {
  /** `waiting` if the function waits for a signal that is not among the `signals`. `needs_attention` if an undo has failed. */
  readonly status: "succeeded" | "failed" | "cancelled" | "waiting" | "needs_attention";
  readonly output: Output | undefined;
  readonly failure: { readonly type: string; readonly message: string; readonly details: unknown } | undefined;
  readonly journal: readonly JournalEntry[];
  /** All values of each name, oldest first. */
  readonly published: Readonly<Record<string, readonly unknown[]>>;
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
  const outcome = await run.play();
  const journal = run.journal.map(viewOf);
  const published: Record<string, unknown[]> = {};
  for (const { kind, name, value } of journal) {
    if (kind !== "publish") continue;
    if (!Object.hasOwn(published, name)) published[name] = [];
    published[name]!.push(value);
  }
  const shown = (failure: Failed) => ({ type: failure.type, message: failure.message, details: detailsOf(failure) });
  return {
    status: run.undoFailure ? "needs_attention" : (outcome?.kind ?? "waiting"),
    output: outcome?.kind === "succeeded" ? (decode(outcome.output) as never) : undefined,
    failure: outcome?.kind === "failed" ? shown(outcome.failure) : undefined,
    journal,
    published,
    undone: run.undone,
    undoFailure: run.undoFailure && shown(run.undoFailure),
    logs: stage.logs,
    endedAt: new Date(stage.nowMs),
  };
}

type Final = Extract<Outcome, { kind: "succeeded" | "failed" | "cancelled" }>;

const CANCELLED: Final = { kind: "cancelled", nothingDone: false };

/** What a run shares with its children. */
class Stage {
  readonly options: PlayOptions;
  readonly logs: string[] = [];
  /** Those that were not received, oldest first. */
  readonly signals: (PlayedSignal & { readonly atMs: number })[];
  readonly aborted: AbortSignal | undefined;
  readonly #cancelMs: number;
  nowMs: number;
  attempts = 0;

  constructor(options: PlayOptions) {
    const { start = new Date(), signals = [], cancel } = options;
    const timeOf = (time: Duration | Date) => {
      const end = endOf(time);
      return "untilMs" in end ? end.untilMs : start.getTime() + end.forMs;
    };
    this.options = options;
    this.nowMs = start.getTime();
    this.signals = signals.map((one) => ({ ...one, atMs: timeOf(one.at ?? 0) })).toSorted((a, b) => a.atMs - b.atMs);
    this.aborted = cancel instanceof AbortSignal ? cancel : undefined;
    this.#cancelMs = cancel === undefined || cancel instanceof AbortSignal ? Infinity : timeOf(cancel);
  }

  get cancelMs(): number {
    return this.aborted?.aborted ? this.nowMs : this.#cancelMs;
  }
}

/** A run of one function. */
class Run implements Host {
  readonly encryption = undefined;
  readonly isStopping = false;
  readonly journal: Entry[] = [];
  undone: string[] = [];
  undoFailure: Failed | undefined;
  readonly #stage: Stage;
  readonly #task: Task<never>;
  readonly #input: Encoded;
  readonly #id: string;
  /** Set in a compensation, which is not cancelled. */
  readonly #undo: readonly Entry[] | undefined;
  #attempt: Attempt | undefined;
  #checkpoint: Encoded | undefined;

  constructor(stage: Stage, task: Task<never>, input: Encoded, id: string, undo?: readonly Entry[]) {
    this.#stage = stage;
    this.#task = task;
    this.#input = input;
    this.#id = id;
    this.#undo = undo;
  }

  /** Returns `undefined` if the function waits for ever. */
  async play(): Promise<Final | undefined> {
    const outcome = await this.#attempts();
    const undo = this.journal.filter((entry) => entry.undo);
    if (!outcome || outcome.kind === "succeeded" || undo.length === 0) return outcome;
    const compensation = new Run(this.#stage, undoTaskOf(this.#task), this.#input, this.#id, undo);
    const ended = await compensation.play();
    if (ended?.kind === "failed") this.undoFailure = ended.failure;
    const names = undo.map(({ name }) => name).toReversed();
    this.undone = names.slice(0, compensation.journal.length);
    return outcome;
  }

  now(): number {
    return this.#stage.nowMs;
  }

  poll(): void {
    if (!this.#isCancelled) return;
    this.#attempt?.cancel({ reason: "requested", message: "the run was cancelled", graceMs: 0 });
  }

  report(report: Report): void {
    if (report.kind === "log") this.#stage.logs.push(report.text);
    if (report.kind !== "checkpoint") return;
    if (isAppend(report.value)) this.journal.push(...report.value.entries);
    else this.#checkpoint = report.value;
    this.#attempt?.committed(report.number);
  }

  get #isCancelled(): boolean {
    return !this.#undo && this.#stage.cancelMs <= this.#stage.nowMs;
  }

  async #attempts(): Promise<Final | undefined> {
    const { maxAttempts, nonRetryable = [] } = this.#task.retry ?? {};
    for (let number = 1, failures = 0; !this.#isCancelled; number++) {
      const outcome = await this.#execute(number);
      if (this.#isCancelled) break;
      if (outcome.kind === "suspended") {
        failures = 0;
        const ended = await this.#wake(outcome);
        if (ended === "never") return undefined;
        if (ended) this.journal.push({ ...outcome.entry, ...ended, endedMs: this.now() });
      } else if (outcome.kind === "failed") {
        const isFinal = outcome.failure.nonRetryable || nonRetryable.includes(outcome.failure.type);
        if (isFinal || ++failures >= Number(maxAttempts || ATTEMPTS_MAX)) return outcome;
      } else if (outcome.kind !== "released") {
        return outcome;
      }
    }
    return CANCELLED;
  }

  async #execute(number: number): Promise<Outcome> {
    const { aborted, options } = this.#stage;
    const { attemptsMax = 1000 } = options;
    if (++this.#stage.attempts > attemptsMax) {
      throw new QuorusError(
        `the function has not ended after ${attemptsMax} attempts: set \`cancel\` or \`attemptsMax\``,
      );
    }
    const { type } = this.#task;
    const ids = { namespace: "default", workflow: type, runId: this.#id, runUid: this.#id, step: "main" };
    const assignment: Partial<Assignment> = {
      ...ids,
      type,
      attempt: number,
      token: BigInt(this.#stage.attempts),
      idempotencyKey: `${this.#id}/${type}`,
      inDoubt: false,
      labels: {},
      traceparent: "",
      tracestate: "",
      secrets: [],
      input: this.#input,
      checkpoint: this.#checkpoint,
      hasJournal: true,
      hasCompensation: true,
      journal: [...this.journal],
      undo: this.#undo ?? [],
    };
    const tasks = new Map([[type, this.#task]]);
    const tools: Tools = {
      tasks,
      secrets: new Secrets({}, {}),
      encryption: undefined,
      logger: QUIET,
      wantsStepCompat: wantsStepCompat(),
    };
    const attempt = (this.#attempt = new Attempt(assignment as Assignment, this));
    const poll = () => this.poll();
    aborted?.addEventListener("abort", poll);
    try {
      return await execute(attempt, tools);
    } finally {
      aborted?.removeEventListener("abort", poll);
      attempt.end();
    }
  }

  /** Moves the clock to the end of a wait, and returns its result. There is none if the run is cancelled first. */
  async #wake({ wait }: Suspension): Promise<Partial<Entry> | "never" | undefined> {
    const stage = this.#stage;
    if (wait.child) return this.#child(wait.child, wait.childInput ?? "null");
    const dueMs = wait.untilMs ?? stage.nowMs + (wait.forMs ?? Infinity);
    // Signals go only to the run that the test has started.
    const signals = this.#id === "play" ? stage.signals : [];
    const signal = signals.find(
      ({ name, atMs }) => wait.signals?.includes(name) && atMs <= Math.max(dueMs, stage.nowMs),
    );
    const endMs = Math.min(signal?.atMs ?? dueMs, this.#undo ? Infinity : stage.cancelMs);
    if (endMs === Infinity) return "never";
    stage.nowMs = Math.max(stage.nowMs, endMs);
    if (this.#isCancelled) return undefined;
    if (!signal) return {};
    signals.splice(signals.indexOf(signal), 1);
    return { signal: signal.name, sender: signal.sender ?? "", value: encode(signal.value) };
  }

  async #child(name: string, input: Encoded): Promise<Partial<Entry> | "never" | undefined> {
    const declared = this.#task.children?.find((child) => nameOfChild(child) === name);
    if (!declared) throw new ConfigurationError(`\`${name}\` is not among the \`children\` of \`${this.#task.type}\``);
    const { children = {} } = this.#stage.options;
    const given = Object.hasOwn(children, name) ? children[name]! : declared;
    const task = typeof given === "function" ? { type: name, handler: given } : given;
    if (typeof task === "string" || !isTask(task)) {
      throw new ConfigurationError(
        `play can't execute the workflow \`${name}\`: give a function for it in \`children\``,
      );
    }
    const childRunId = `${this.#id}-${this.journal.length + 1}`;
    const child = new Run(this.#stage, task, input, childRunId);
    const outcome = await child.play();
    if (outcome?.kind === "cancelled") return undefined;
    // A run that needs attention has not ended, so its parent goes on waiting.
    if (!outcome || child.undoFailure) return "never";
    return outcome.kind === "succeeded"
      ? { childRunId, value: outcome.output }
      : { childRunId, failure: outcome.failure };
  }
}

function viewOf(entry: Entry): JournalEntry {
  const { kind, name, value, undo = "", signal = "", sender = "", childRunId = "" } = entry;
  const brief = ({ type, message }: Failed) => ({ type, message });
  const result = { value: value && decode(value), failure: entry.failure && brief(entry.failure) };
  const times = { startedAt: new Date(entry.startedMs), endedAt: new Date(entry.endedMs) };
  return { kind, name, ...result, ...times, undo, signal, sender, childRunId };
}
