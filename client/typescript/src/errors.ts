/** The base of all errors of this library. */
export class QuorusError extends Error {
  override name = "QuorusError";
}

/** An option or an environment variable is wrong, or a file that it names can't be used. */
export class ConfigurationError extends QuorusError {
  override name = "ConfigurationError";
}

/** A value can't be encrypted or decrypted. The message contains neither the value nor a key. */
export class EncryptionError extends QuorusError {
  override name = "EncryptionError";
}

/** A value can't be sent as JSON without a change, or does not fit its schema. */
export class InvalidValueError extends QuorusError {
  override name = "InvalidValueError";
}

/** The name of a gRPC status code. */
export type Code =
  | "CANCELLED"
  | "UNKNOWN"
  | "INVALID_ARGUMENT"
  | "DEADLINE_EXCEEDED"
  | "NOT_FOUND"
  | "ALREADY_EXISTS"
  | "PERMISSION_DENIED"
  | "RESOURCE_EXHAUSTED"
  | "FAILED_PRECONDITION"
  | "ABORTED"
  | "OUT_OF_RANGE"
  | "UNIMPLEMENTED"
  | "INTERNAL"
  | "UNAVAILABLE"
  | "DATA_LOSS"
  | "UNAUTHENTICATED";

/** A mistake in one field of a request. */
export interface Violation {
  /** The path of the field, such as `spec.steps[2].needs[0]`. */
  readonly field: string;
  readonly description: string;
  /** A stable code, such as `unknown-step`. May be empty. */
  readonly reason: string;
}

/** The details of an {@link ApiError}. */
export interface ApiErrorOptions {
  reason?: string;
  violations?: readonly Violation[];
  metadata?: Readonly<Record<string, string>>;
  retryAfterMs?: number;
}

/** A call was refused. */
export class ApiError extends QuorusError {
  override name = "ApiError";
  readonly code: Code;
  /** A stable name of the cause, such as `RUN_NOT_FOUND`. Empty if there is none. */
  readonly reason: string;
  readonly violations: readonly Violation[];
  readonly metadata: Readonly<Record<string, string>>;
  /** The delay after which the node wants to be asked again. */
  readonly retryAfterMs: number | undefined;

  constructor(code: Code, message: string, options: ApiErrorOptions = {}) {
    super(message);
    this.code = code;
    this.reason = options.reason ?? "";
    this.violations = options.violations ?? [];
    this.metadata = options.metadata ?? {};
    this.retryAfterMs = options.retryAfterMs;
  }
}

/** @internal For `catch`: gives `undefined` for what does not exist. */
export function unlessNotFound(error: unknown): undefined {
  if (!(error instanceof ApiError && error.code === "NOT_FOUND")) throw error;
}

/** No node answered in time. The call may have taken effect all the same. */
export class UnavailableError extends QuorusError {
  override name = "UnavailableError";
  /** The error of the try that says most about the cause. */
  declare readonly cause: ApiError;
}

/** @internal */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
