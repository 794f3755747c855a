// The tasks `durable` and `durable.repairable`, which make the calls that their input lists.

import { randomBytes } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import {
  ChildFailed,
  type ChildHandle,
  type Context,
  parseJson,
  StepInterrupted,
  stringifyJson,
  task,
  TaskError,
} from "quorus-sdk";
import { z } from "zod";
import { note, waitFor } from "./files.js";

interface Step {
  step: string;
  add_undo?: boolean;
  undo?: boolean;
  once?: boolean;
  key?: boolean;
  until?: string;
  fails?: number;
  bug?: boolean;
  bytes?: number;
}

interface Receive {
  receive: string[];
  ms?: number;
  integer?: boolean;
  note?: boolean;
  reply?: true | "error";
}

type Call =
  | Step
  | Receive
  | { wait: number }
  | { child: string; input?: unknown; undo?: boolean; uncaught?: boolean }
  | { start: string; input?: unknown; undo?: boolean; as: string }
  | { join: string; uncaught?: boolean }
  | { cancel: string }
  | { publish: string; value?: unknown }
  | { patched: string; then: Call[]; else: Call[] }
  | { continue: number; then?: Call[] }
  | { all: Call[] }
  | { race: Call[] }
  | { repeat: number; calls: Call[] }
  | { try: Call[]; finally: Call[] }
  | { raise: "task" | "bug" }
  | { usage: number }
  | { log: string }
  | { hold: string };

const Input = z.looseObject({
  notes: z.string().optional(),
  code: z.string().optional(),
  calls: z.custom<Call[]>().optional(),
  undone_key: z.boolean().optional(),
});
export type Input = z.infer<typeof Input>;

function release(result: unknown, { notes, undone_key: notesKey }: Input, ctx: Context): void {
  note(notes, `undo ${result ?? null}`);
  if (notesKey) note(notes, `keyed-undo ${ctx.undoneKey}`);
}

function bug(): never {
  throw new TypeError("a planted mistake");
}

function outputOf(child: Promise<unknown>, call: { uncaught?: boolean }): Promise<unknown> {
  return child.catch((error: unknown) => {
    if (error instanceof ChildFailed && !call.uncaught) return { failed: error.type };
    throw error;
  });
}

class Branch {
  constructor(
    readonly input: Input,
    readonly ctx: Context,
    readonly handles: Map<string, ChildHandle>,
    /** Of the races around it. Each rejects when its race is decided. */
    readonly ends: readonly Promise<never>[] = [],
  ) {}

  async makeAll(calls: readonly Call[]): Promise<unknown[]> {
    const results = [];
    for (const call of calls) results.push(await this.#make(call));
    return results;
  }

  async #make(call: Call): Promise<unknown> {
    const { ctx, input, handles } = this;
    const options = { undo: "undo" in call && call.undo ? release : undefined };
    if ("step" in call) return await this.#step(call);
    if ("receive" in call) return await this.#receive(call);
    if ("child" in call) return await this.#child(call, options);
    if ("join" in call) return await this.#unlessLost(outputOf(handles.get(call.join)!, call));
    if ("patched" in call) return await this.makeAll(ctx.patched(call.patched) ? call.then : call.else);
    if ("all" in call) return await Promise.all(call.all.map((one) => this.#begin(one)));
    if ("race" in call) return await this.#race(call.race);
    if ("try" in call) {
      try {
        return await this.makeAll(call.try);
      } finally {
        await this.makeAll(call.finally);
      }
    }
    if ("raise" in call)
      throw call.raise === "bug" ? bug() : new TaskError("Declined", "as told", { retryable: false });
    if ("wait" in call) await this.#unlessLost(ctx.wait(call.wait));
    else if ("start" in call) handles.set(call.as, ctx.startChild(call.start, call.input, options));
    else if ("cancel" in call) handles.get(call.cancel)!.cancel();
    else if ("publish" in call) await ctx.publish(call.publish, call.value);
    else if ("usage" in call) ctx.addUsage("usd", call.usage);
    else if ("log" in call) ctx.log(call.log);
    else if ("repeat" in call) for (let count = 0; count < call.repeat; count++) await this.makeAll(call.calls);
    else if ("hold" in call) {
      note(input.notes, `holding ${ctx.attempt}`);
      await waitFor(call.hold, ctx);
    } else if (ctx.round < call.continue) {
      await ctx.continueWith(call.then ? { notes: input.notes, calls: call.then } : input);
    }
    return null;
  }

  /** Code before the first `await` of a branch still belongs to the branch around it. */
  async #begin(call: Call): Promise<unknown> {
    await Promise.resolve();
    return await this.#make(call);
  }

  async #race(calls: readonly Call[]): Promise<unknown> {
    let decide!: (error: Error) => void;
    const end = new Promise<never>((_, reject) => (decide = reject));
    end.catch(() => {});
    const branch = new Branch(this.input, this.ctx, this.handles, [...this.ends, end]);
    try {
      return await Promise.race(calls.map(async (call, winner) => ({ winner, value: await branch.#begin(call) })));
    } finally {
      decide(new Error("the branch has lost"));
    }
  }

  #unlessLost<T>(wait: Promise<T>): Promise<T> {
    return this.ends.length > 0 ? Promise.race([wait, ...this.ends]) : wait;
  }

  async #child(call: Extract<Call, { child: string }>, options: { undo?: typeof release }): Promise<unknown> {
    const { child: name, input } = call;
    if (this.ends.length === 0) return await outputOf(this.ctx.child(name, input, options), call);
    const handle = this.ctx.startChild(name, input, options);
    try {
      return await this.#unlessLost(outputOf(handle, call));
    } finally {
      handle.cancel();
    }
  }

  async #step(call: Step): Promise<unknown> {
    const { ctx, input } = this;
    const { step: name, bytes, until, fails = 0 } = call;
    const body = async () => {
      note(input.notes, call.key ? `${name} ${ctx.idempotencyKey}` : name);
      if (until) while (!existsSync(until)) await sleep(50);
      const lines = fails > 0 ? readFileSync(input.notes!, "utf8").split("\n") : undefined;
      if (lines && lines.filter((line) => line === name).length <= fails) throw new TaskError("Passing", "as told");
      if (call.bug) bug();
      return bytes === undefined ? name : randomBytes(bytes).toString("base64").slice(0, bytes);
    };
    if (call.add_undo) await ctx.addUndo(name, release, name);
    try {
      const result = await ctx.step({ name, undo: call.undo ? release : undefined, atMostOnce: call.once }, body);
      return bytes === undefined ? result : null;
    } catch (error) {
      if (error instanceof StepInterrupted) return { failed: error.type };
      throw error;
    }
  }

  async #receive(call: Receive): Promise<unknown> {
    const { ctx, input } = this;
    const options = { timeout: call.ms, schema: call.integer ? z.int() : undefined };
    const signal = await this.#unlessLost(ctx.receive(call.receive, options));
    if (!signal) return null;
    const { name, value } = signal;
    if (call.note) await ctx.step("got", () => note(input.notes, `got ${stringifyJson(value)}`));
    if (call.reply) await ctx.reply(signal, call.reply === "error" ? new TaskError("Refused") : { got: value });
    return { name, value };
  }
}

function durableTask(type: string, hasOptions: boolean) {
  const options = { undo: [release], children: ["conformance-child"], repairable: hasOptions, tidyUp: hasOptions };
  return task(type, { input: Input, ...options }, (input, ctx) => {
    const calls = input.code ? (parseJson(readFileSync(input.code, "utf8")) as Call[]) : input.calls;
    return new Branch(input, ctx, new Map()).makeAll(calls ?? []);
  });
}

const isSwapped = Boolean(process.env.QUORUS_SWAP_OPTIONS);
export const durable = durableTask("durable", isSwapped);
export const repairable = durableTask("durable.repairable", !isSwapped);
