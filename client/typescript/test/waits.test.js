// Several waits, rounds, replies and tidying up, in memory. The vectors of the conformance suite have them with nodes.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { CancelledError, ChildFailed, task, TaskError } from "quorus-sdk";
import { play } from "quorus-sdk/testing";

const start = new Date(0);
const playing = (handler, options, declared = {}) => play(task("played", declared, handler), 0, { start, ...options });
const sent = (names) => [...names].map((name, value) => ({ name, value, at: (value + 1) * 1000 }));

function napping(effects = []) {
  return task("nap", async (ms, ctx) => {
    await ctx.wait(ms);
    await ctx.step("wake", () => void effects.push(ms));
    return ms;
  });
}

test("children, times and signals are awaited side by side", async () => {
  const nap = napping();
  const all = (_, ctx) =>
    Promise.all([ctx.child(nap, 3000), ctx.child(nap, 2000), ctx.wait(2500), ctx.receive("a"), ctx.step("s", () => 1)]);
  const { output, endedAt } = await playing(all, { signals: sent("a") }, { children: [nap] });
  assert.deepEqual([output, +endedAt], [[3000, 2000, null, { name: "a", value: 0, sender: "" }, 1], 3000]);
});

test("a receive that has lost a race takes no signal", async () => {
  const races = {
    plain: (ctx) => Promise.race([ctx.receive("a"), ctx.receive("b")]),
    any: (ctx) => Promise.any([ctx.receive("a"), ctx.receive("b")]),
    derived: (ctx) =>
      Promise.race(
        ["a", "b"].map((name) =>
          ctx
            .receive(name)
            .then((got) => got)
            .finally(() => {}),
        ),
      ),
    mixed: (ctx) =>
      Promise.race([
        new Promise(() => {}),
        ctx.receive("a"),
        new (class extends Promise {})(() => {}),
        ctx.receive("b"),
      ]),
    inBranches: (ctx) => {
      let decide;
      const decided = new Promise((resolve) => (decide = resolve));
      const branch = async (name) => await Promise.race([ctx.receive(name), decided]);
      return Promise.race([branch("a"), branch("b")]).finally(decide);
    },
  };
  for (const [name, race] of Object.entries(races)) {
    const loop = async (_, ctx) => {
      const values = [];
      while (values.length < 6) values.push((await race(ctx)).value);
      return values;
    };
    assert.deepEqual((await playing(loop, { signals: sent("abbaab") })).output, [0, 1, 2, 3, 4, 5], name);
  }
});

test("a wait that has lost a race opens again when it is awaited, and keeps its deadline", async () => {
  const collect = async (_, ctx) => {
    const [timer, values] = [ctx.wait(3500), []];
    for (let got; (got = await Promise.race([timer, ctx.receive("a")]));) {
      values.push(got.value);
      await ctx.wait(100);
    }
    return values;
  };
  const { output, endedAt } = await playing(collect, { signals: sent("aaaaa") });
  assert.deepEqual([output, +endedAt], [[0, 1, 2], 3500]);
});

test("a lost wait does not suspend a function that awaits something else", async () => {
  const { output } = await playing(async (_, ctx) => {
    await Promise.race([ctx.receive("a"), ctx.wait(1)]);
    await sleep(5);
    return "done";
  });
  assert.equal(output, "done");
});

test("a child is cancelled by its handle or by the end of its parent, and undone if it has succeeded", async () => {
  const [effects, undone] = [[], []];
  const nap = napping(effects);
  const release = (output) => void undone.push(output);
  const parent = async (_, ctx) => {
    const [slow] = [5000, 500, 9000].map((ms) => ctx.startChild(nap, ms, { undo: release }));
    await Promise.race([slow, ctx.wait(1000)]);
    slow.cancel();
    await assert.rejects(slow, ChildFailed);
    await ctx.wait(5000);
    throw new TaskError("Declined", "no", { retryable: false });
  };
  const { failure, journal } = await playing(parent, {}, { children: [nap], undo: [release] });
  assert.deepEqual([failure.type, effects, undone], ["Declined", [500], [500]]);
  assert.equal(journal.filter(({ kind }) => kind === "cancel").length, 1);
});

test("rounds have their own journals and keys, and each signal gets its reply", async () => {
  const keys = new Set();
  const counter = async (sum, ctx) => {
    keys.add(ctx.idempotencyKey);
    const signal = await ctx.receive(["a", "b"]);
    await ctx.reply(signal, signal.name === "a" ? sum + signal.value : new RangeError("no b"));
    return ctx.round < 3 ? ctx.continueWith(sum + signal.value) : sum;
  };
  const { output, round, replies, journal, published } = await playing(counter, { signals: sent("aaba") });
  assert.deepEqual([output, round, keys.size, journal.length, published], [3, 3, 4, 2, {}]);
  const error = { type: "RangeError", message: "no b" };
  assert.deepEqual(Object.values(replies), [{ value: 0 }, { value: 1 }, { error }, { value: 6 }]);
});

test("only a function with the option tidies up, and a refused step is logged", async () => {
  for (const tidyUp of [true, false]) {
    for (const during of ["wait", "step"]) {
      const [aborter, effects] = [new AbortController(), []];
      const locking = async (_, ctx) => {
        try {
          await ctx.step("lock", () => void (during === "step" && aborter.abort()));
          await ctx.receive("never");
        } finally {
          await ctx.step("unlock", () => void effects.push("unlock"));
          await assert.rejects(ctx.wait(1), CancelledError);
        }
      };
      const cancel = during === "step" ? aborter.signal : "1h";
      const { status, failure, logs } = await playing(locking, { cancel }, { tidyUp });
      assert.deepEqual([status, failure, effects], ["cancelled", undefined, tidyUp ? ["unlock"] : []]);
      if (during === "step" && !tidyUp) assert.match(logs.join(), /`unlock` is refused.*tidyUp/);
    }
  }
});

test("log lines count once", async () => {
  const seen = [];
  const { logs } = await playing(async (_, ctx) => {
    for (const turn of [1, 2, 3]) {
      seen.push(ctx.replaying);
      ctx.log("turn", turn);
      await ctx.wait(1);
    }
  });
  assert.deepEqual([logs, seen.filter((is) => !is).length], [["turn 1", "turn 2", "turn 3"], 3]);
  const together = async (_, ctx) => {
    await Promise.all([1, 2].map((branch) => ctx.wait(1).then(() => ctx.log("branch", branch))));
    for (const turn of [1, 2]) await ctx.wait(0).then(() => ctx.log("turn", turn));
  };
  assert.deepEqual((await playing(together)).logs, ["branch 1", "branch 2", "turn 1", "turn 2"]);
});
