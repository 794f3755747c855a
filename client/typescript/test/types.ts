// What the compiler must accept and refuse. It is compiled with the samples of the manual, and never run.

import { Client, type Context, expr, type Expression, type Json, StepTemplate, task, Workflow } from "quorus-sdk";
import { z } from "zod";

const Order = z.object({ cents: z.number(), tags: z.array(z.string()).default([]) });
const charge = task("charge", { input: Order }, async (order) => ({ id: order.tags.join(), at: new Date() }));
const ship = task("ship", (parcel: { receipt: string; at?: string }, ctx) =>
  ctx.step("send", () => parcel.receipt.length),
);

const shop = new Workflow("shop", { input: Order, onFailure: "hold", onStepFailure: "finish", retention: "30d" });
const paid = shop.step("pay", charge, shop.input, { priority: 1, retry: { maxAttempts: 2, jitter: "none" } });
const sent = shop.step("ship", ship, { receipt: paid.output.id, at: paid.output.at });
shop.step("any", ship, expr("input.parcel"), { if: expr`${paid.output.id} != ""`, continueOnError: ["Lost"] });
shop.step("wait", { wait: { for: "1m" }, needs: [paid, "ship"], runOn: "always" });
shop.step("call", {
  http: { url: paid.output.id, headers: { a: paid.output.id }, expect: [200, "4xx"], body: { sent } },
});
const each = shop.forEach("each", ["a"], (scope, item) => scope.step("one", ship, { receipt: item }).output);

// @ts-expect-error: a string is expected
shop.step("a", ship, { receipt: shop.input.cents });
// @ts-expect-error: the task needs an input
shop.step("b", ship);
// @ts-expect-error: the output has no such field
shop.step("c", ship, { receipt: paid.output.name });
// @ts-expect-error: no such choice
shop.step("d", { set: 1, runOn: "sometimes" });
// @ts-expect-error: no such field
shop.step("e", ship, { receipt: "r" }, { retry: { attempts: 2 } });

const Parcel = z.object({ receipt: z.string(), by: z.array(z.string()).default(["sales"]) });
const draft = new StepTemplate("deliver", { input: Parcel });
draft.step("ask", { approval: { approvers: [draft.input.by] }, timeout: expr("input.limit") });
const deliver = draft.returns(draft.step("ship", ship, { receipt: draft.input.receipt }).output);
const used = shop.use("use", deliver, { receipt: paid.output.id }, { defaults: { task: { queue: "post" } } });
shop.use("bare", new StepTemplate("bare"));
shop.use("tell", "quorus/slack", { text: "sent" }, { needs: [used] });
shop.step("login", { http: { url: "https://example.org", auth: { basic: { user: paid.output.id } } } });
const race = shop.group("race", (scope) => void scope.step("only", { set: 1 }), { race: true });
const loop = shop.repeat("loop", (_, index, carried) => ({ next: { sum: index }, until: expr`${carried.sum} > 1` }), {
  initial: { sum: used.output },
  maxIterations: 3,
});
const last = shop.repeat("last", (_, index) => ({ until: "true", output: { index } }), { maxIterations: 1 });
export const numbers: Expression<number>[] = [
  used.output,
  loop.output.carried.sum,
  loop.output.iterations,
  last.output.index,
];
export const winner: Expression<string> = race.output.winner;

// @ts-expect-error: a string is expected
shop.use("f", deliver, { receipt: shop.input.cents });
// @ts-expect-error: the template needs parameters
shop.use("g", deliver);
// @ts-expect-error: `next` has the type of `initial`
shop.repeat("h", () => ({ next: "one", until: "true" }), { initial: 0, maxIterations: 1 });

export async function start(client: Client): Promise<[number, (number | null)[], "succeeded" | undefined]> {
  const typed = shop.returns({ length: sent.output, all: each.output.items });
  // @ts-expect-error: the input does not fit
  await client.start(typed, { cents: "1" });
  await client.apply(typed);
  const run = await client.start(typed, { cents: 1 }, { onConflict: "use_existing" });
  const { length, all } = await run.result();
  const { status, startedAt, steps } = await run.describe();
  // @ts-expect-error: no such status
  if (steps[0]?.status === "done") startedAt?.getTime();
  return [length, all, status === "succeeded" ? status : undefined];
}

export async function durable(ctx: Context, client: Client): Promise<[number, string, string, string]> {
  const release = (seat: string) => seat;
  const any = await ctx.step("any", () => JSON.parse("1"));
  const seat = await ctx.step({ name: "seat", undo: release }, async (row: number) => `${row}A`, any);
  await ctx.step("nothing", async () => {});
  await ctx.step("generic", <T>(value: T) => value, { at: new Date(), tags: ["a"] });
  // @ts-expect-error: the undo takes another result
  await ctx.step({ name: "count", undo: release }, () => 1);
  // @ts-expect-error: there may be no signal
  (await ctx.receive("go", "1h")).name.trim();
  // @ts-expect-error: the input does not fit
  await client.start(ship, { receipt: 1 });
  const { at } = await (await client.start(charge, { cents: 1 })).result();
  return [await ctx.child(ship, { receipt: "r" }), seat, at, (await ctx.receive<string>(["a", "b"])).value];
}

export async function newer(ctx: Context, client: Client): Promise<[number, number, number | undefined, number]> {
  const handle = ctx.startChild(ship, { receipt: "r" }, { undo: (length) => length.toFixed() });
  handle.cancel();
  const sure = await ctx.receive("amount", { schema: z.number() });
  const maybe = await ctx.receive("amount", { schema: z.number(), timeout: "1h" });
  // @ts-expect-error: there may be no signal
  await ctx.reply(maybe, 1);
  // @ts-expect-error: the input does not fit
  await client.signalWithStart(ship, { receipt: 1 }, { runId: "a", name: "go" });
  const run = await client.signalWithStart({ ...ship, timeout: "2s" }, { receipt: "r" }, { runId: "a", name: "go" });
  return ctx.patched("a") ? [await handle, sure.value, maybe?.value, await run.result()] : ctx.continueWith(1);
}

class Account {
  cents = 0;
  close(): void {}
}
class Point {
  x = 0;
}
interface Tree {
  at: Date;
  children: Tree[];
  parent?: Tree;
}

export async function results(ctx: Context, tree: Tree, json: Json): Promise<unknown> {
  const all = await ctx.step("all", async () => ({ tree, json, ids: new Map([[1n, new Set([Buffer.alloc(1)])]]) }));
  const kept: { tree: Tree; json: Json; ids: Map<bigint, Set<Buffer>> } = all;
  const point: Point = await ctx.step("point", () => new Point());
  const url: string = await ctx.step("url", () => new URL("https://example.org"));
  const nothing: undefined = await ctx.step("nothing", () => undefined);
  await ctx.step("loose", (): [unknown, Record<string, unknown>, { name: string; message: string }] => JSON.parse(""));
  await ctx.step("branded", () => "a" as string & { readonly brand: unique symbol });
  await ctx.step("throws", () => Promise.reject(new Error()));
  // @ts-expect-error: a function
  await ctx.step("function", () => () => 1);
  // @ts-expect-error: a symbol
  await ctx.step("symbol", async () => ({ id: Symbol() }));
  // @ts-expect-error: its methods would be lost
  await ctx.step("account", async () => new Account());
  // @ts-expect-error: also deep inside
  await ctx.step("nested", (id: number) => ({ by: new Map([[id, [new Account(), null]]]) }), 1);
  // @ts-expect-error: a promise that nothing awaits
  await ctx.step("promises", () => [Promise.resolve(1)]);
  // @ts-expect-error: an error
  await ctx.step("error", () => ({ error: new Error() }));
  return [kept, point, url, nothing];
}

// A helper of a program may pass any result on.
export const logged = <T>(ctx: Context, name: string, call: () => Promise<T>) => ctx.step(name, call);
export const boxed = <T extends { id: string }>(ctx: Context, one: T) => ctx.step(one.id, () => ({ all: [one] }));
export const passed = <A extends unknown[], T>(ctx: Context, call: (...args: A) => T, ...args: A) =>
  ctx.step("a", call, ...args);
