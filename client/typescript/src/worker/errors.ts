import { QuorusError } from "../errors.js";

/** Options of a {@link TaskError}. */
export interface TaskErrorOptions extends ErrorOptions {
  /** False if another attempt can't succeed. Default: true. */
  retryable?: boolean;
  /** True if the attempt certainly had no effect on other systems, so that nothing needs compensation. */
  nothingDone?: boolean;
  /** A JSON value for programs that handle the failure. */
  details?: unknown;
  /** The shortest time until the next attempt. */
  retryAfterMs?: number;
}

/**
 * Fails an attempt with a type of your choice, which `retry` and `continueOnError` can match.
 * Any other error fails it with the name of the error as the type, and may be retried.
 *
 * @example
 * throw new TaskError("CardDeclined", "the card has expired", { retryable: false, nothingDone: true });
 */
export class TaskError extends QuorusError {
  override name = "TaskError";
  readonly type: string;
  readonly retryable: boolean;
  readonly nothingDone: boolean;
  readonly details: unknown;
  readonly retryAfterMs: number | undefined;

  constructor(type: string, message: string = type, options: TaskErrorOptions = {}) {
    super(message, options);
    this.type = type;
    this.retryable = options.retryable ?? true;
    this.nothingDone = options.nothingDone ?? false;
    this.details = options.details;
    this.retryAfterMs = options.retryAfterMs;
  }
}

/** A request to an attempt to stop. */
export interface Cancellation {
  /**
   * - `requested`: the cluster wants it, for example because the run was cancelled. The outcome still counts.
   * - `lease_lost`: another attempt may begin at any time, so this one must stop having effects at once.
   * - `shutdown`: the worker stops. The task is released for another worker.
   */
  readonly reason: "requested" | "lease_lost" | "shutdown";
  /** The same for people. */
  readonly message: string;
  /** The time that the attempt has to stop. */
  readonly graceMs: number;
}

/** The reason of `ctx.signal`. Throw one yourself to say that the stopped attempt had no effect. */
export class CancelledError extends QuorusError {
  override name = "CancelledError";
  readonly nothingDone: boolean;

  constructor({ message = "the attempt was asked to stop", nothingDone = false } = {}) {
    super(message);
    this.nothingDone = nothingDone;
  }
}

/** Throw it to give the task back, with its last checkpoint. This does not count against `maxAttempts`. */
export class ReleasedError extends QuorusError {
  override name = "ReleasedError";

  constructor(message = "the task was released") {
    super(message);
  }
}
