import { randomUUID } from "node:crypto";
import { NAME_BYTES_MAX, REPLY } from "../durable/entry.js";
import { ApiError, QuorusError } from "../errors.js";
import { type Payload, type Run as RunMessage, RunSchema, RunStatus } from "../gen/quorus/v1/common_pb.js";
import { JournalKind } from "../gen/quorus/v1/journal_pb.js";
import { LifecycleService } from "../gen/quorus/v1/lifecycle_pb.js";
import { LogService, StepLogLineSchema } from "../gen/quorus/v1/log_pb.js";
import { EventType, type HistoryEvent, HistoryEventSchema, RunService } from "../gen/quorus/v1/run_pb.js";
import { cut } from "../worker/text.js";
import { readRecording, type Recording } from "./recording.js";
import type { CallOptions, Session } from "./session.js";
import type { Failure, JournalEntry, LogLine, Run, RunEvent } from "./views.js";
import { watchRun } from "./watch.js";

/** No event has a later sequence, so a watch from here gets only the end of the run. */
const AFTER_ALL_EVENTS = 2n ** 64n - 1n;
const REDACTED = Buffer.from('"[redacted]"');

/** A run failed, was cancelled or was terminated. */
export class RunFailedError extends QuorusError {
  override name = "RunFailedError";
  readonly run: Run;
  /** Not set if the run was stopped without a failure. */
  readonly failure: Failure | undefined;

  constructor(run: Run) {
    const { runId, status, failure, stoppedBy } = run;
    const why = failure ? `${failure.type}: ${failure.message}` : stoppedBy?.reason;
    super(`run \`${runId}\` ${status === "failed" ? "failed" : `was ${status}`}${why ? `: ${why}` : ""}`);
    this.run = run;
    this.failure = failure;
  }
}

/** A function has answered `ask` with an error, or its run has ended without a reply. */
export class AskFailedError extends QuorusError {
  override name = "AskFailedError";
  /** That of the function's error, or `NoReply`. */
  readonly type: string;

  constructor(type: string, message: string) {
    super(message);
    this.type = type;
  }
}

/** Options of calls that change a run. */
export interface ChangeOptions extends CallOptions {
  /** Recorded in the history. */
  reason?: string;
}

/** The lines that the attempts of a run wrote. */
export interface Logs {
  readonly lines: readonly LogLine[];
  /** True if there are more lines than an answer holds. Ask for one step, or one attempt. */
  readonly truncated: boolean;
  /** Nodes that did not answer. Their lines are missing. */
  readonly missingNodes: readonly number[];
}

/**
 * Reads and changes one run. `Output` is the type of its result.
 *
 * `result`, `wait`, `watch` and `ask` have no time limit while a node answers. Pass `AbortSignal.timeout()` for one.
 */
export class RunHandle<Output = unknown> {
  readonly id: string;
  /** Tells this run from others that had its id. Known if the handle comes from `Client.start`. */
  readonly uid: string | undefined;
  readonly #session: Session;

  /** @internal */
  constructor(session: Session, id: string, uid?: string) {
    this.#session = session;
    this.id = id;
    this.uid = uid;
  }

  /**
   * Waits for the end of the run, and returns its output; `null` if the workflow has none.
   *
   * @throws {RunFailedError} if the run did not succeed.
   * @throws {ApiError} with the code `PERMISSION_DENIED` if the node hides the output from the caller.
   * @throws {EncryptionError} if the client has keys, but not that of the output.
   */
  async result(options: CallOptions = {}): Promise<Output> {
    const run = await this.#ended(options);
    if (run.status !== RunStatus.SUCCEEDED) throw new RunFailedError(await this.#whole(run, options));
    await this.#checkShown(run.output, run.runUid, options);
    return (run.output ? await this.#session.value(run.output, options) : null) as Output;
  }

  /** Waits for the end of the run, and returns it with any status. */
  async wait(options: CallOptions = {}): Promise<Run> {
    return this.#whole(await this.#ended(options), options);
  }

  /** Returns the run as it is now, with all steps and values. */
  async describe(options: CallOptions = {}): Promise<Run> {
    return this.#whole(await this.#read(this.uid, "", options), options);
  }

  /** Yields each event once and in order until the run ends, also if nodes fail meanwhile. */
  async *watch(options: CallOptions & { fromSequence?: number | bigint } = {}): AsyncGenerator<RunEvent, void> {
    for await (const { events } of this.#watch(BigInt(options.fromSequence || 1), options)) {
      for (const event of events) yield await this.#session.view(HistoryEventSchema, event, options);
    }
  }

  /** Returns the newest value that a function of the run has published under this name, or `undefined`. */
  async state<Value = unknown>(
    name: string,
    options: CallOptions & { step?: string } = {},
  ): Promise<Value | undefined> {
    const { events } = await this.#history({ published: cut(name, NAME_BYTES_MAX), journalOf: options.step }, options);
    const event = events.find((one) => publishes(one, name));
    await this.#checkShown(event?.payload, this.uid, options);
    return event && ((await this.#session.view(HistoryEventSchema, event, options)).payload as Value);
  }

  /** Yields all values that are published under this name, from the first, until the run ends. */
  async *follow<Value = unknown>(
    name: string,
    options: CallOptions & { step?: string } = {},
  ): AsyncGenerator<Value, void> {
    for await (const { events } of this.#watch(1n, options)) {
      for (const event of events) {
        if (!publishes(event, name) || (options.step && event.step !== options.step)) continue;
        await this.#checkShown(event.payload, this.uid, options);
        yield (await this.#session.view(HistoryEventSchema, event, options)).payload as Value;
      }
    }
  }

  /** Returns the journal of a step, oldest entry first. `main` is the step of a function that runs alone. */
  async journal(step = "main", options: CallOptions = {}): Promise<JournalEntry[]> {
    const entries: JournalEntry[] = [];
    let pageToken = "";
    do {
      const page = await this.#history({ journalOf: step, pageToken }, options);
      for (const event of page.events.filter(({ type }) => type === EventType.STEP_JOURNALED)) {
        const { journal, payload: value, failure, time } = await this.#session.view(HistoryEventSchema, event, options);
        const { kind, name, startedAt = time!, endedAt = time!, undo, signal, sender, childRunId } = journal!;
        const ending = { value, failure, startedAt, endedAt, undo, signal, sender, childRunId };
        entries.push({ kind: kind as JournalEntry["kind"], name, ...ending });
      }
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
    return entries.toReversed();
  }

  /** @internal What `replay` needs. */
  async recording(step: string | undefined, runUid = this.uid): Promise<Recording> {
    return readRecording(this.#session, await this.#read(runUid, "", {}), step);
  }

  /** Returns the log lines of the run, or of one step or attempt. */
  async logs(options: CallOptions & { step?: string; attempt?: number } = {}): Promise<Logs> {
    const session = this.#session;
    const runUid = this.uid ?? (await this.#read(undefined, "", options)).runUid;
    const request = { namespace: session.namespace, runUid, step: options.step, attempt: options.attempt };
    const { lines, truncated, missingNodes } = await session.call(LogService.method.getRunLogs, request, options);
    return {
      lines: await Promise.all(lines.map((line) => session.view(StepLogLineSchema, line, options))),
      truncated,
      missingNodes: missingNodes.map(Number),
    };
  }

  /** Sends a signal. A second signal with the same `signalId` is the same signal. */
  async signal(name: string, value?: unknown, options: CallOptions & { signalId?: string } = {}): Promise<void> {
    const signalId = options.signalId || randomUUID();
    const request = { ...this.#change({}), name, signalId, payload: this.#session.payload(value, signalId) };
    await this.#session.call(LifecycleService.method.signalRun, request, options);
  }

  /**
   * Sends a signal, and returns what a function of the run replies. A second call with the same `id` gets the same reply.
   *
   * @throws {AskFailedError} if the reply is an error, or the run ends without one.
   */
  async ask<Reply = unknown>(
    name: string,
    value?: unknown,
    options: CallOptions & { id?: string } = {},
  ): Promise<Reply> {
    const signalId = options.id || randomUUID();
    const { runUid, sequence, dataHidden } = await this.#read(this.uid, "", options);
    if (dataHidden) {
      const remedy = "Use a key with the permission `data`, or send a plain signal";
      throw new ApiError("PERMISSION_DENIED", `nothing was asked: the caller may not see data of runs. ${remedy}`);
    }
    await this.signal(name, value, { ...options, signalId }).catch((error: unknown) => {
      // A run that has ended may have replied to this id.
      if (!(options.id && error instanceof ApiError && error.code === "FAILED_PRECONDITION")) throw error;
    });
    for await (const { events } of this.#watch(options.id ? 1n : sequence + 1n, options, runUid)) {
      const event = events.find((one) => publishes(one, REPLY) && one.journal?.signalId === signalId);
      if (!event?.payload) continue;
      await this.#checkShown(event.payload, runUid, options);
      const reply = (await this.#session.value(event.payload, options)) as { value: Reply; error?: Failure };
      if (reply.error) throw new AskFailedError(reply.error.type, reply.error.message);
      return reply.value;
    }
    throw new AskFailedError("NoReply", `run \`${this.id}\` has ended without a reply to \`${name}\``);
  }

  /** Approves a step that waits for approvals. `values` are those that it asks for, and are never encrypted. */
  async approve(step: string, options: ChangeOptions & { values?: object } = {}): Promise<void> {
    const values = options.values ? { values: { data: Buffer.from(JSON.stringify(options.values)) } } : {};
    const request = { ...this.#change(options), ...values, step, requestId: randomUUID() };
    await this.#session.call(LifecycleService.method.approveStep, request, options);
  }

  /** Rejects a step that waits for approvals. The step then fails. */
  async reject(step: string, options: ChangeOptions & { reason: string }): Promise<void> {
    const request = { ...this.#change(options), step, reject: true, requestId: randomUUID() };
    await this.#session.call(LifecycleService.method.approveStep, request, options);
  }

  /** Asks the attempts of the run to stop, and compensates its steps unless `compensate` is false. */
  async cancel(options: ChangeOptions & { compensate?: boolean } = {}): Promise<void> {
    const request = { ...this.#change(options), noCompensate: options.compensate === false };
    await this.#session.call(RunService.method.cancelRun, request, options);
  }

  /** Ends the run at once, without compensation. */
  async terminate(options: ChangeOptions = {}): Promise<void> {
    await this.#session.call(RunService.method.terminateRun, this.#change(options), options);
  }

  /** Refuses the text that a node sends in place of a value that the caller may not see. */
  async #checkShown(payload: Payload | undefined, runUid: string | undefined, options: CallOptions): Promise<void> {
    if (!payload || !REDACTED.equals(payload.data) || !(await this.#read(runUid, "", options)).dataHidden) return;
    throw new ApiError("PERMISSION_DENIED", "the node hides this value, because the caller may not see data of runs");
  }

  #change({ reason }: ChangeOptions) {
    return { namespace: this.#session.namespace, runId: this.id, principal: this.#session.principal, reason };
  }

  #history(selection: { published?: string; journalOf?: string; pageToken?: string }, options: CallOptions) {
    const request = { namespace: this.#session.namespace, runId: this.id, runUid: this.uid, ...selection };
    return this.#session.call(RunService.method.getRunHistory, request, options);
  }

  #watch(fromSequence: bigint, options: CallOptions, runUid = this.uid ?? "") {
    const { nodes, namespace } = this.#session;
    const wholeRun = fromSequence === AFTER_ALL_EVENTS;
    const request = { namespace, runId: this.id, runUid, fromSequence, wholeRun };
    return watchRun(nodes, request, this.#session.limits(options));
  }

  async #ended(options: CallOptions): Promise<RunMessage> {
    let last;
    for await (last of this.#watch(AFTER_ALL_EVENTS, options));
    // Nodes of the first versions don't send the whole run.
    return last?.run && last.wholeRun ? last.run : this.#read(last?.run?.runUid, "", options);
  }

  async #read(runUid: string | undefined, pageToken: string, options: CallOptions): Promise<RunMessage> {
    const request = { namespace: this.#session.namespace, runId: this.id, runUid, pageToken };
    const { run } = await this.#session.call(RunService.method.getRun, request, options);
    if (!run) throw new QuorusError("the node's answer has no run");
    return run;
  }

  async #whole(run: RunMessage, options: CallOptions): Promise<Run> {
    for (let page = run; page.moreSteps !== "";) {
      page = await this.#read(run.runUid, page.moreSteps, options);
      run.steps = run.steps.concat(page.steps);
    }
    return this.#session.view(RunSchema, run, options);
  }
}

function publishes({ type, journal }: HistoryEvent, name: string): boolean {
  return (
    type === EventType.STEP_JOURNALED &&
    journal?.kind === JournalKind.PUBLISH &&
    journal.name === cut(name, NAME_BYTES_MAX)
  );
}
