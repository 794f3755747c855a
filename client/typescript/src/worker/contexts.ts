// Makes the context that a function gets, and the task that undoes its steps.

import { setTimeout as sleep } from "node:timers/promises";
import { format } from "node:util";
import { callsOf, MIXED, resultOf } from "../durable/calls.js";
import { invalidStep } from "../durable/errors.js";
import { toUndo } from "../durable/undo.js";
import { messageOf } from "../errors.js";
import { decode, type Encoded, encode } from "../payload.js";
import { type Attempt, refusal } from "./attempt.js";
import type { Context } from "./context.js";
import { TaskError } from "./errors.js";
import type { Task } from "./task.js";

const attempts = new WeakMap<Context, Attempt>();

/** Shows a function only what it may use. The input is not part of it, so printing it reveals no secret. */
export function contextOf(attempt: Attempt, defined: Task<never>): Context {
  const { task } = attempt;
  const context: Context = {
    ...callsOf(attempt, defined),
    namespace: task.namespace,
    workflow: task.workflow,
    runId: task.runId,
    runUid: task.runUid,
    stepId: task.step,
    attempt: task.attempt,
    idempotencyKey: task.idempotencyKey,
    token: task.token,
    inDoubt: task.inDoubt,
    labels: task.labels,
    traceparent: task.traceparent,
    tracestate: task.tracestate,
    round: Number(task.round),
    undoneKey: task.undoneKey,
    get replaying() {
      return attempt.journal.isRepeating;
    },
    get signal() {
      return attempt.signal;
    },
    get cancellation() {
      return attempt.cancellation;
    },
    get lastCheckpoint() {
      return attempt.lastCheckpoint && decode(attempt.lastCheckpoint);
    },
    throwIfCancelled: () => attempt.throwIfCancelled(),
    sleep: (ms) =>
      sleep(ms, undefined, { signal: attempt.signal }).catch((error) => Promise.reject(error.cause ?? error)),
    // No step runs during a replay.
    log: (...parts) => void (context.replaying || attempt.log(format(...parts))),
    progress: () => attempt.progress(),
    addUsage: (unit, amount) => void (context.replaying || attempt.addUsage(unit, amount)),
    async checkpoint(value) {
      if (attempt.journal.isUsed) throw attempt.journal.fail(invalidStep(MIXED));
      attempt.hasOwnCheckpoint = true;
      let encoded: Encoded;
      try {
        encoded = encode(value);
      } catch (error) {
        throw refusal(messageOf(error));
      }
      await attempt.store(attempt.mask.value(encoded));
    },
  };
  attempts.set(context, attempt);
  return context;
}

/** The task that undoes the steps of another one. It is a durable function itself, so each step is undone once. */
export function undoTaskOf({ type, queue, input, repairable, undo = {} }: Task<never>): Task<never> {
  const handler = async (given: never, ctx: Context) => {
    for (const entry of toUndo(attempts.get(ctx)!.undo)) {
      const { name, undo: undoName = "" } = entry;
      await ctx.step(`undo ${name}`, async () => {
        // Another worker may have it, so the failure is retried.
        if (!Object.hasOwn(undo, undoName))
          throw new TaskError("InvalidStep", `\`${type}\` has no undo \`${undoName}\``);
        await undo[undoName]!(resultOf(entry) as never, given, ctx);
      });
    }
  };
  return { type: `${type}.undo`, queue, input, repairable, handler };
}
