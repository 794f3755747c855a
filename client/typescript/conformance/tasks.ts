import { CancelledError, type Context, ReleasedError, task, type Task, TaskError } from "quorus-sdk";
import { note, waitFor } from "./files.js";
import { digest, type Ledger } from "./ledger.js";

interface Waiting {
  notes: string;
  until: string;
}

interface Work {
  ms?: number;
  effects?: number;
  checkpoint?: boolean;
  release?: boolean;
  fail_attempts?: number;
  fail_for_good?: boolean;
  nothing_done?: boolean;
}

export const scenarioTasks = [
  task("bench", (input) => input),
  task("echo", (input) => input),

  task("fail", ({ type, message, retryable }: { type: string; message: string; retryable: boolean }) => {
    throw new TaskError(type, message, { retryable });
  }),

  task("reveal", async ({ notes, secret, fail }: { notes: string; secret: string; fail?: boolean }, ctx) => {
    const line = `the secret is ${secret}`;
    note(notes, secret);
    ctx.log(line);
    await ctx.checkpoint({ secret });
    if (fail) throw new TaskError("Revealed", line);
    return { secret };
  }),

  task("hold", async ({ notes, until }: Waiting, ctx) => {
    note(notes, `begin ${ctx.attempt}`);
    try {
      await waitFor(until, ctx);
    } catch (error) {
      note(notes, `stopped ${ctx.attempt}`);
      throw error;
    }
    return ctx.attempt;
  }),

  task("block", ({ ms }: { ms: number }, ctx) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
    return ctx.attempt;
  }),

  task("steps", async ({ notes, until }: Waiting, ctx) => {
    const step = (name: string) =>
      ctx.step(name, () => {
        note(notes, name);
        return name;
      });
    const first = [await step("one"), await step("two")];
    note(notes, `waiting ${ctx.attempt}`);
    await waitFor(until, ctx);
    return [...first, await step("three")];
  }),
];

/** The task of game days. */
export function chaosWork(ledger: Ledger): Task<Work | null> {
  return task("chaos.work", async (input: Work | null, ctx) => {
    const end = (outcome: string, fields?: object) =>
      ledger.write(
        "end",
        ctx,
        ctx.cancellation?.reason === "lease_lost" ? { outcome: "lost" } : { outcome, ...fields },
      );
    await ledger.write("begin", ctx, { input_sha256: digest(input) });
    try {
      await work(input ?? {}, ctx, ledger);
    } catch (error) {
      await end(outcomeOf(error, ctx));
      throw error;
    }
    const output = { of: digest(input) };
    await end("succeeded", { output_sha256: digest(output) });
    return output;
  });
}

async function work(input: Work, ctx: Context, ledger: Ledger): Promise<void> {
  const parts = (input.effects ?? 0) + 1;
  let hadEffect = false;
  try {
    for (let part = 0; part < parts; part++) {
      if (part > 0) {
        ctx.throwIfCancelled();
        hadEffect = true;
        await ledger.write("effect", ctx);
      }
      if (input.checkpoint && part === Math.floor(parts / 2)) await ctx.checkpoint({ part });
      ctx.progress();
      await ctx.sleep((input.ms ?? 0) / parts);
    }
  } catch (error) {
    if (!(error instanceof CancelledError)) throw error;
    throw new CancelledError({ nothingDone: !hadEffect && ctx.cancellation?.reason !== "lease_lost" });
  }
  const { nothing_done: nothingDone } = input;
  if (input.release && ctx.attempt === 1) throw new ReleasedError();
  if (ctx.attempt <= (input.fail_attempts ?? 0)) throw new TaskError("Planned", "a planned failure", { nothingDone });
  if (input.fail_for_good) throw new TaskError("Planned", "a planned failure", { nothingDone, retryable: false });
}

function outcomeOf(error: unknown, ctx: Context): string {
  if (error instanceof ReleasedError) return "released";
  if (error instanceof CancelledError) return ctx.cancellation?.reason === "shutdown" ? "released" : "cancelled";
  return "failed";
}
