// Executes one attempt: prepares the input, calls the function, and turns what it returns or throws into an outcome.

import { inspect } from "node:util";
import { blocks, Mistake, typeOf } from "../durable/errors.js";
import type { Encryption } from "../encryption.js";
import { EncryptionError, messageOf } from "../errors.js";
import type { Logger } from "../logger.js";
import { byteLength, decode, type Encoded, PAYLOAD_BYTES_MAX } from "../payload.js";
import { validate } from "../schema.js";
import { Mask } from "../secrets/mask.js";
import { insertSecrets, type Secrets } from "../secrets/secrets.js";
import { inTaskSpan } from "../tracing.js";
import type { Attempt } from "./attempt.js";
import { contextOf } from "./contexts.js";
import { CancelledError, ReleasedError, TaskError } from "./errors.js";
import type { Outcome } from "./protocol.js";
import { owningStrays } from "./strays.js";
import type { Task } from "./task.js";

export interface Tools {
  readonly tasks: ReadonlyMap<string, Task<never>>;
  readonly secrets: Secrets;
  readonly encryption: Encryption | undefined;
  readonly logger: Logger;
}

export function execute(attempt: Attempt, tools: Tools): Promise<Outcome> {
  return inTaskSpan(attempt.task, () => outcomeOf(attempt, tools));
}

async function outcomeOf(attempt: Attempt, tools: Tools): Promise<Outcome> {
  try {
    const { type } = attempt.task;
    const task = tools.tasks.get(type);
    if (!task) {
      const message = `this worker executes ${[...tools.tasks.keys()].join(", ")}, not \`${type}\``;
      throw new TaskError("UnknownTaskType", message, { nothingDone: true });
    }
    attempt.adopt(task);
    const input = await inputOf(attempt, task, tools);
    if (attempt.cancellation) return stopped(attempt, true);
    const onStray = (error: unknown, isThrown: boolean) => stray(attempt, error, isThrown, tools);
    const main = () => task.handler(input as never, contextOf(attempt, task));
    const ending = await attempt.journal.run(() => owningStrays(onStray, main));
    // A function that takes the stop for a failure of its step would end in another way than without the stop.
    if (attempt.journal.wasInterrupted && isDisplaced(attempt)) return stopped(attempt, false);
    if (ending.kind === "threw") throw ending.error;
    if (ending.kind === "returned") return succeeded(attempt, ending.value);
    return ending.kind === "continued" ? { ...ending, flags: attempt.flags } : ending;
  } catch (error) {
    return thrown(attempt, error, tools);
  }
}

/** True if the attempt must stop for a reason that has nothing to do with its run. */
function isDisplaced({ cancellation }: Attempt): boolean {
  return cancellation !== undefined && cancellation.reason !== "requested";
}

/** An exception in a callback ends the attempt, because the function may wait for that callback. */
function stray(attempt: Attempt, error: unknown, isThrown: boolean, { logger }: Tools): void {
  if (isThrown) attempt.journal.end({ kind: "threw", error });
  if (error instanceof CancelledError) return;
  const what = `${isThrown ? "an uncaught exception" : "an unhandled rejection"}: ${stackOf(error)}`;
  attempt.log(what);
  logger.warn(attempt.masked(`${nameOf(attempt)} has ${what}`));
}

/** The outcome of an attempt that stopped because it was told to. If the worker stops, another one gets the task. */
export function stopped(attempt: Attempt, nothingDone: boolean): Outcome {
  if (attempt.cancellation?.reason === "shutdown") return released(attempt);
  return { kind: "cancelled", nothingDone: nothingDone && !attempt.needsUndo };
}

export function nameOf({ task }: Attempt): string {
  return `attempt ${task.attempt} of step \`${task.step}\` of run \`${task.runId}\``;
}

async function inputOf(attempt: Attempt, task: Task<never>, tools: Tools): Promise<unknown> {
  const { secrets, encryption } = tools;
  let { input } = attempt.task;
  if (attempt.task.secrets.length > 0) {
    const values = await secrets.resolve(attempt.task.secrets, attempt.task.secretPlaces).catch((error: unknown) => {
      throw new Mistake("QuorusSecretUnavailable", messageOf(error), { retryable: true, nothingDone: true });
    });
    attempt.mask = new Mask(values.values());
    if (typeof input === "string") input = insertSecrets(input, values);
  }
  // After the secrets: otherwise an encrypted value could refer to a secret, which only the definition may do.
  if (encryption) attempt.encryptedInput = input;
  try {
    input = encryption?.decrypt(input) ?? input;
    attempt.restore();
  } catch (error) {
    throw new Mistake("DecryptionFailed", messageOf(error), { retryable: true, nothingDone: true });
  }
  try {
    return task.input ? await validate(task.input, decode(input)) : decode(input);
  } catch (error) {
    throw new Mistake("InvalidInput", messageOf(error), { nothingDone: true });
  }
}

function succeeded(attempt: Attempt, value: unknown): Outcome {
  let output: Encoded;
  try {
    output = attempt.protect(value);
  } catch (error) {
    const type = error instanceof EncryptionError ? "EncryptionFailed" : "InvalidOutput";
    throw new Mistake(type, messageOf(error));
  }
  const bytes = byteLength(output);
  if (bytes > PAYLOAD_BYTES_MAX) {
    const remedy = "keep the data elsewhere, and return a reference to it";
    const message = `the output has ${bytes} bytes, more than ${PAYLOAD_BYTES_MAX}; ${remedy}`;
    throw new Mistake("OutputTooLarge", message);
  }
  return { kind: "succeeded", output };
}

function thrown(attempt: Attempt, error: unknown, tools: Tools): Outcome {
  attempt.noteError(error);
  if (error instanceof TaskError) return failed(attempt, error);
  if (error instanceof ReleasedError) return released(attempt);
  if (error instanceof CancelledError) {
    if (attempt.cancellation || attempt.journal?.isStopped) return stopped(attempt, error.nothingDone);
    const message = "the function says that it was cancelled, but nobody asked it to stop";
    return failed(attempt, new TaskError("Cancelled", message));
  }
  const stack = stackOf(error);
  if (attempt.cancellation) {
    // Each library has an error of its own for an aborted call.
    if (typeOf(error) !== "AbortError") attempt.log(stack);
    return stopped(attempt, false);
  }
  attempt.log(stack);
  tools.logger.warn(attempt.masked(`${nameOf(attempt)} failed: ${stack}`));
  return failed(attempt, new TaskError(typeOf(error), describe(error)), error);
}

function failed(attempt: Attempt, error: TaskError, original: unknown = error): Outcome {
  const failure = attempt.failureOf(error);
  // Another attempt would not call the step again, with any code.
  const isFinal = attempt.journal?.isFinal(original);
  const isMistake = blocks(original) && !isFinal;
  if (attempt.isRepairable && isMistake) return { kind: "blocked", failure: { ...failure, nothingDone: false } };
  const nonRetryable = failure.nonRetryable || isFinal;
  // The error of one step says nothing about the steps before it.
  const nothingDone = failure.nothingDone && !attempt.needsUndo;
  return { kind: "failed", failure: { ...failure, nonRetryable, nothingDone }, isMistake };
}

function released(attempt: Attempt): Outcome {
  return { kind: "released", checkpoint: attempt.newestCheckpoint };
}

/** Other fields of an error may have the values of a request, so they are left out. */
function stackOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : inspect(error);
}

/** The message of `fetch` is only "fetch failed". Its cause says why. */
function describe(error: unknown): string {
  if (!(error instanceof Error)) return typeof error === "string" ? error : inspect(error);
  const cause = error.cause instanceof Error ? error.cause.message : "";
  return error.message.includes(cause) ? error.message : `${error.message}: ${cause}`;
}
