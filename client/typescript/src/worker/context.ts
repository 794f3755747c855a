import type { Recordable, Recorded } from "../durable/results.js";
import type { Time } from "../durable/time.js";
import type { Serialized } from "../json.js";
import type { Schema } from "../schema.js";
import type { Workflow } from "../workflow/workflow.js";
import type { Cancellation } from "./errors.js";
import type { Task } from "./task.js";

/** The name of a step with its undo: a function in the option `undo` of the task, or the name of one. */
export interface StepName<Result = never> {
  readonly name: string;
  readonly undo?: string | ((result: Result, input: never, ctx: Context) => unknown);
  /** The step is never called twice. If its worker dies, it fails with `StepInterrupted`. Its errors are not retried. */
  readonly atMostOnce?: boolean;
}

/** Options of a child run. Its `undo` gets the output, and is called only if the run has succeeded. */
export interface ChildOptions<Output = never> extends Pick<StepName<Output>, "undo"> {}

/** A child run that has been started. Await it for its output. */
export interface ChildHandle<Output = unknown> extends Promise<Output> {
  /** Cancels the run, unless it has ended. The handle then rejects with `ChildFailed`. */
  cancel(): void;
}

/** Options of {@link Calls.receive}. */
export interface ReceiveOptions<Value = unknown> {
  readonly timeout?: Time | undefined;
  /** A repairable function never gets a signal that does not fit. Others get a `TaskError` of the type `InvalidSignal`. */
  readonly schema?: Schema<unknown, Value> | undefined;
}

/** A signal that a function has received. */
export interface Received<Value = unknown> {
  readonly name: string;
  readonly value: Value;
  readonly sender: string;
  /** For {@link Calls.reply}. It is not enumerable, so a copy of the signal lacks it. */
  readonly id: string;
}

/**
 * The calls of a durable function. Each attempt runs the function from its first line, and gets what the journal has
 * recorded for them. All attempts must make the same calls in the same order.
 */
export interface Calls {
  /**
   * Calls a function, and records its result. A later attempt gets this result, and does not call the function again.
   *
   * @returns the result as it was recorded, also in the first attempt. Dates, maps, sets and bytes come back equal.
   * @throws {StepFailed} if the step fails. The failure is recorded if the function catches it and goes on.
   * @example
   * const seat = await ctx.step({ name: "reserve", undo: release }, reserve, order);
   * const receipt = await ctx.step("charge", () => bank.charge(order, `${ctx.idempotencyKey}/charge`));
   */
  step<Args extends unknown[], Result>(
    name: string | StepName<NoInfer<Recorded<Awaited<Result>>>>,
    call: ((...args: Args) => Result) & NoInfer<Recordable<Awaited<Result>>>,
    ...args: Args
  ): Promise<Recorded<Awaited<Result>>>;

  /**
   * Records how the step `name` is undone, before it begins. So it is also undone if it fails or its worker dies.
   * `undo` gets `value` in place of a result. The step may have had no effect.
   *
   * @example
   * await ctx.addUndo("charge", refund, key);
   * await ctx.step("charge", () => bank.charge(order, key));
   */
  addUndo<Value>(
    name: string,
    undo: NonNullable<StepName<NoInfer<Recorded<Value>>>["undo"]>,
    value: Value,
  ): Promise<void>;

  /** The current time, recorded as a step. */
  now(): Promise<Date>;

  /** Waits for a duration or until a time. Meanwhile the task has no slot: this attempt ends, and a later one goes on. */
  wait(time: Time): Promise<void>;

  /** Waits like {@link wait} for the oldest signal with one of these names. Gives `undefined` at the timeout. */
  receive<Value = unknown>(names: string | readonly string[]): Promise<Received<Value>>;
  receive<Value>(
    names: string | readonly string[],
    options: { readonly schema: Schema<unknown, Value>; readonly timeout?: never },
  ): Promise<Received<Value>>;
  receive<Value = unknown>(
    names: string | readonly string[],
    timeout: Time | ReceiveOptions<Value> | undefined,
  ): Promise<Received<Value> | undefined>;

  /** Answers the `run.ask` that has sent this signal. With an `Error` as the value, that call throws `AskFailedError`. */
  reply(signal: Pick<Received, "id">, value?: unknown): Promise<void>;

  /**
   * Starts a child run, and waits like {@link wait} for its output. It must be among the `children` of the task.
   *
   * @throws {ChildFailed} if the run does not succeed.
   */
  child<Input, Output>(
    task: Task<Input, Output>,
    input: NoInfer<Input>,
    options?: ChildOptions<NoInfer<Serialized<Awaited<Output>>>>,
  ): Promise<Serialized<Awaited<Output>>>;
  child<Input, Output>(
    workflow: Workflow<Input, Output>,
    input: NoInfer<Input>,
    options?: ChildOptions<NoInfer<Output>>,
  ): Promise<Output>;
  child<Output = unknown>(workflow: string, input?: unknown, options?: ChildOptions): Promise<Output>;

  /** Starts a child run like {@link child}, but waits only when the handle is awaited. The end of the function cancels it. */
  startChild<Input, Output>(
    task: Task<Input, Output>,
    input: NoInfer<Input>,
    options?: ChildOptions<NoInfer<Serialized<Awaited<Output>>>>,
  ): ChildHandle<Serialized<Awaited<Output>>>;
  startChild<Input, Output>(
    workflow: Workflow<Input, Output>,
    input: NoInfer<Input>,
    options?: ChildOptions<NoInfer<Output>>,
  ): ChildHandle<Output>;
  startChild<Output = unknown>(workflow: string, input?: unknown, options?: ChildOptions): ChildHandle<Output>;

  /**
   * False for a run that has passed this place with earlier code, and true for all others.
   *
   * @example
   * if (ctx.patched("tax")) await ctx.step("tax", addTax, order);
   */
  patched(name: string): boolean;

  /** Ends this round. The function begins again with this input and an empty journal, and keeps its unread signals. */
  continueWith(input: unknown): Promise<never>;

  /** Records a value that callers read with `run.state(name)` or `run.follow(name)`. */
  publish(name: string, value: unknown): Promise<void>;
}

/** The attempt that a task's function executes. */
export interface Context extends Calls {
  readonly namespace: string;
  readonly workflow: string;
  readonly runId: string;
  /** Never reused, even if the id of the run is. */
  readonly runUid: string;
  readonly stepId: string;
  /** 1 for the first. */
  readonly attempt: number;
  /** The same for all attempts of the step. Pass it to other systems, so that a repetition has no second effect. */
  readonly idempotencyKey: string;
  /** The fencing token, which rises with each lease. A system that refuses lower ones refuses late attempts. */
  readonly token: bigint;
  /** True if an earlier attempt may have changed other systems, or may still do so. */
  readonly inDoubt: boolean;
  /** How often the function has continued with a new input. */
  readonly round: number;
  /** True while the function repeats what earlier attempts have done. `log` and `addUsage` then do nothing. */
  readonly replaying: boolean;
  /** In an undo: the `idempotencyKey` of the function whose step it undoes. Otherwise empty. */
  readonly undoneKey: string;
  /** The labels of the step. */
  readonly labels: Readonly<Record<string, string>>;
  /** The W3C trace context, to pass on. */
  readonly traceparent: string;
  readonly tracestate: string;

  /** Aborted when the attempt must stop. Pass it to `fetch` and other calls: a function can't be stopped from outside. */
  readonly signal: AbortSignal;
  /** Why the attempt must stop, if it must. It is up to date also while the event loop is blocked. */
  readonly cancellation: Cancellation | undefined;
  /** Throws a `CancelledError` if the attempt must stop. It works also while the event loop is blocked. */
  throwIfCancelled(): void;
  /** Waits with its slot, unlike `wait`, and rejects with a `CancelledError` as soon as the attempt must stop. */
  sleep(ms: number): Promise<void>;

  /** Writes a line to the log of the step, which `quorus runs logs` shows. The arguments are those of `console.log`. */
  log(...parts: unknown[]): void;
  /** Reports progress. Only steps with a `heartbeatTimeout` need it: the worker renews the lease without it. */
  progress(): void;
  /** Adds to the usage of the attempt, for budgets: `addUsage("usd", 0.25)`. */
  addUsage(unit: string, amount: number): void;

  /** The last checkpoint of an earlier attempt, or `undefined`. */
  readonly lastCheckpoint: unknown;
  /**
   * Stores a value for the next attempt, and resolves when it is committed.
   *
   * @throws {TaskError} of the type `CheckpointRefused` if the value can't be stored. The checkpoint before it stays.
   * @throws {CancelledError} if the lease has ended.
   */
  checkpoint(value: unknown): Promise<void>;
}
