import { TaskError, type TaskErrorOptions } from "../worker/errors.js";
import { decode } from "../payload.js";
import type { Failed } from "./entry.js";

/** Errors that steps have thrown in this process. */
const thrownBySteps = new WeakSet<object>();
const BUGS = new Set(["TypeError", "ReferenceError", "RangeError"]);
/** `fetch` reports a failed connection as a `TypeError`. */
const LOST_FETCH = /^(fetch failed|terminated)\b/;

/**
 * A step of a durable function has failed. Only `type` and `message` are the same in all attempts, so decide by these.
 *
 * The attempt in which the step fails gets the error that was thrown. That also counts as an instance of this class,
 * and has a `type`: its own, or else its name.
 */
export class StepFailed extends TaskError {
  override name = "StepFailed";

  static override [Symbol.hasInstance](value: unknown): boolean {
    if (Function.prototype[Symbol.hasInstance].call(this, value)) return true;
    return this !== StepInterrupted && thrownBySteps.has(value as object);
  }
}

/** An earlier attempt has begun a step that is `atMostOnce`, and has recorded no end. It may have had its effect. */
export class StepInterrupted extends StepFailed {
  override name = "StepInterrupted";

  constructor(message: string) {
    super("StepInterrupted", message, { retryable: false });
  }
}

/** @internal A failure that other code or other settings would repair. It blocks a repairable function. */
export class Mistake extends TaskError {
  constructor(type: string, message: string, options: TaskErrorOptions = {}) {
    super(type, message, { retryable: false, ...options });
  }
}

/** A child run has failed or was stopped. Another attempt gets the same answer, so this error is not retried. */
export class ChildFailed extends TaskError {
  override name = "ChildFailed";
  readonly runId: string;

  constructor(type: string, message: string, { runId = "", details }: { runId?: string; details?: unknown } = {}) {
    super(type, message, { retryable: false, details });
    this.runId = runId;
  }
}

/** @internal The type of the failure for an error. Many classes of errors don't set `name`. */
export function typeOf(error: unknown): string {
  if (!(error instanceof Error)) return "Error";
  return (error.name === "Error" ? error.constructor.name : error.name) || "Error";
}

/** @internal Whether a repairable function is blocked if it ends with this error. */
export function blocks(error: unknown): boolean {
  if (error instanceof Mistake) return true;
  if (error instanceof StepFailed) return BUGS.has(error.type) && !LOST_FETCH.test(error.message);
  // `Promise.any` throws the errors of all its branches.
  if (error instanceof AggregateError && error.errors.length > 0) return error.errors.some(blocks);
  return !(error instanceof TaskError);
}

/** @internal Makes what a step has thrown an instance of {@link StepFailed}. An error keeps its class if it can. */
export function asStepFailed(thrown: unknown): Error & { readonly type: string } {
  if (thrown instanceof Error) {
    if (!("type" in thrown)) Reflect.defineProperty(thrown, "type", { value: typeOf(thrown), writable: true });
    if ("type" in thrown && typeof thrown.type === "string") {
      thrownBySteps.add(thrown);
      return thrown as Error & { type: string };
    }
    return new StepFailed(typeOf(thrown), thrown.message, { cause: thrown });
  }
  const message = typeof thrown === "string" ? thrown : "the step threw a value that is no Error";
  return new StepFailed("Error", message, { cause: thrown });
}

/** @internal Gives the error of a step the masked texts that later attempts get. */
export function asRecorded(error: Error, { type, message, nonRetryable }: Failed): Error {
  const isSet = Object.entries({ type, message }).every(
    ([name, value]) =>
      Reflect.get(error, name) === value || Reflect.defineProperty(error, name, { value, writable: true }),
  );
  return isSet ? error : new StepFailed(type, message, { retryable: !nonRetryable, cause: error });
}

/** @internal */
export function detailsOf({ details }: Failed): unknown {
  return details === undefined ? undefined : decode(details);
}

/** @internal A wrong use of a call. */
export function invalidStep(message: string): TaskError {
  return new Mistake("InvalidStep", message);
}

/** @internal */
export function orderChanged(what: string, retryable = false): TaskError {
  const remedy =
    "all attempts must make the same calls in the same order. Run the earlier code again, or put the change behind ctx.patched";
  return new Mistake("StepOrderChanged", `${what}; ${remedy}`, { retryable });
}
