// Mistakes and changes of code, in memory. The vectors of the conformance suite have them with nodes.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { ReleasedError, StepFailed, StepInterrupted, task, TaskError } from "quorus-sdk";
import { play } from "quorus-sdk/testing";
import { z } from "zod";

const start = new Date(0);

async function repairable(handler, options = {}, declared = {}) {
  const undone = [];
  const refund = (result, _, ctx) => void undone.push([result, ctx.undoneKey]);
  const made = task("order", { repairable: true, undo: [refund], ...declared }, (_, ctx) => handler(ctx));
  return { ...(await play(made, null, { start, ...options })), undone };
}
const charge = (ctx, body = () => "paid") => ctx.step({ name: "charge", undo: "refund" }, body);
const throwing = (error) => () => Promise.reject(error);

test("a mistake blocks a repairable function, and undoes nothing", async () => {
  const mistakes = [
    ["StepOrderChanged", (ctx) => ctx.step(`step ${ctx.attempt}`, () => 1).then(() => ctx.wait(1))],
    ["InvalidStep", (ctx) => ctx.child("undeclared").catch(() => {})],
    ["InvalidOutput", (ctx) => ctx.step("a", () => Symbol()).catch(() => {})],
    ["CheckpointRefused", (ctx) => ctx.step("a", () => "x".repeat(2 ** 21)).catch(() => {})],
    ["InvalidOutput", () => NaN],
    ["Error", throwing(new Error("of the function"))],
    ["TypeError", (ctx) => ctx.step("a", () => null.name)],
    ["TypeError", (ctx) => ctx.step("a", () => null.name).finally(() => ctx.step("b", () => {}))],
  ];
  for (const [type, mistake] of mistakes) {
    const { status, failure, undone } = await repairable((ctx) => charge(ctx).then(() => mistake(ctx)));
    assert.deepEqual([status, failure.type, undone], ["blocked", type, []]);
  }
  assert.equal((await repairable(() => {}, {}, { input: z.string() })).status, "blocked");
});

test("an error for tasks or of a step fails a repairable function", async () => {
  const failures = [
    throwing(new TaskError("Declined")),
    (ctx) => ctx.step("a", throwing(new Error("away"))),
    (ctx) => ctx.step("a", throwing(new TypeError("fetch failed"))),
    (ctx) => Promise.any(["a", "b"].map((name) => ctx.step(name, throwing(new Error("away"))))),
  ];
  for (const fail of failures) {
    const { status, undone } = await repairable((ctx) => charge(ctx).then(() => fail(ctx)));
    assert.deepEqual([status, undone], ["failed", [["paid", "play/order"]]]);
  }
  const held = await repairable((ctx) => charge(ctx).then(failures[0]), {}, { onFailure: "hold" });
  assert.deepEqual([held.status, held.undone], ["needs_attention", []]);
});

test("each step has its own attempts, and one in doubt is undone once", async () => {
  let calls = 0;
  const { undone } = await repairable(async (ctx) => {
    for (const name of "abc") await ctx.step(name, () => (++calls % 3 ? Promise.reject(new Error("away")) : 1));
    await charge(ctx, () => (calls++, Promise.reject(new Error("away"))));
  });
  assert.deepEqual([calls, undone], [12, [[undefined, "play/order"]]]);
});

test("a step that is at most once is not called again", async () => {
  for (const isLoose of [false, true]) {
    const seen = [];
    const { output } = await repairable(async (ctx) => {
      if (isLoose) await nextTurn();
      const error = await ctx
        .step({ name: "pay", atMostOnce: true }, () => (seen.push("pay"), Promise.reject(new Error("lost"))))
        .catch((caught) => caught);
      if (ctx.attempt === 1) throw new ReleasedError();
      await ctx.wait(1);
      return [error instanceof StepInterrupted, error instanceof StepFailed];
    });
    assert.deepEqual([output, seen], [[true, true], ["pay"]]);
  }
  const failed = await repairable((ctx) => ctx.step({ name: "pay", atMostOnce: true }, throwing(new Error("away"))));
  assert.equal(failed.failure.message, "away");
});

test("a signal that does not fit is refused once, and the deadline stays", async () => {
  const signals = [1000, 2000].map((at) => ({ name: "amount", value: "many", at }));
  const waiting = async (ctx) => (await ctx.receive("amount", { timeout: 5000, schema: z.int() }))?.value ?? "none";
  const { output, endedAt, logs, replies } = await repairable(waiting, { signals });
  assert.deepEqual([output, +endedAt, logs.length, replies[1].error.type], ["none", 5000, 2, "InvalidSignal"]);
  const good = { name: "amount", value: 7, at: 3000 };
  assert.equal((await repairable(waiting, { signals: [...signals, good] })).output, 7);
  assert.equal((await repairable(waiting, { signals }, { repairable: false })).failure.type, "InvalidSignal");
});

test("a signal that earlier code has accepted blocks code that refuses it", async () => {
  const stricter = async (ctx) => {
    await ctx.receive("amount", { schema: ctx.attempt > 2 ? z.int() : undefined });
    await ctx.wait(1);
  };
  const { status, failure } = await repairable(stricter, { signals: [{ name: "amount", value: "many" }] });
  assert.equal(status, "blocked");
  assert.match(failure.message, /`amount` does not fit.*recorded `wait`/);
});

test("a run takes a patch unless it has passed its place, and a receive may gain a name", async () => {
  for (const [deployedAt, expected] of [
    [1, "new"],
    [2, "new"],
    [3, "old"],
  ]) {
    const changing = async (ctx) => {
      const isDeployed = ctx.attempt >= deployedAt;
      await ctx.receive(isDeployed ? ["other", "go"] : "go");
      const way = isDeployed && ctx.patched("tax") ? "new" : "old";
      await ctx.step(way, () => {});
      await ctx.wait(1);
      return way;
    };
    assert.equal((await repairable(changing, { signals: [{ name: "go" }] })).output, expected);
  }
});
