import type { Serialized } from "../json.js";
import type { Cancellation } from "./errors.js";

/** The attempt that a task's function executes. */
export interface Context {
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
  /** Waits, and rejects with a `CancelledError` as soon as the attempt must stop. */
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

  /**
   * Calls a function, and records its result. A later attempt gets this result, and does not call the function again.
   * All attempts must reach the same names in the same order. Errors are not recorded.
   *
   * @returns the result as it was recorded, also in the first attempt.
   * @example
   * const seat = await ctx.step("reserve", reserve, order);
   * const receipt = await ctx.step("charge", () => bank.charge(order, `${ctx.idempotencyKey}/charge`));
   */
  step<Args extends unknown[], Result>(
    name: string,
    call: (...args: Args) => Result,
    ...args: Args
  ): Promise<Serialized<Awaited<Result>>>;
}
