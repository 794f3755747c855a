// Durable functions in memory.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { test } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { ChildFailed, StepFailed, task, TaskError } from "quorus-sdk";
import { play } from "quorus-sdk/testing";
import { Checkpointed } from "../dist/durable/checkpointed.js";
import { Journal } from "../dist/durable/journal.js";
import { gate } from "./helpers.js";

const playing = (handler, options, declared = {}) => play(task("played", declared, handler), null, options);

/** Ann and Bob await something that is no call, and then make a call. Bob is first in attempt 1, and Ann later. */
function twoBranches(join, charge) {
  return playing(async (_, ctx) => {
    const first = gate();
    const one = async (who) => {
      await nextTurn();
      if (who !== (ctx.attempt === 1 ? "bob" : "ann")) await first.opened.then(() => sleep(5));
      first.open();
      return await charge(ctx, who);
    };
    const receipts = await join([one("ann"), one("bob")]);
    await ctx.wait("1d");
    return receipts;
  });
}
const all = (branches) => Promise.all(branches);
const inTurn = async ([ann, bob]) => (bob.catch(() => {}), [await ann, await bob]);

test("branches that await something else get their own results", async () => {
  const closure = (ctx, who) => ctx.step("charge", () => who);
  const cases = [
    [all, closure],
    [async (branches) => (await Promise.allSettled(branches)).map(({ value }) => value), closure],
    [inTurn, (ctx, who) => ctx.step("charge", (given) => given, who)],
    [inTurn, (ctx, who) => ctx.step(`charge ${who}`, () => who)],
    [inTurn, (ctx, who) => ctx.step(who, () => 1).then(() => sleep(1).then(() => closure(ctx, who)))],
  ];
  for (const [join, charge] of cases) assert.deepEqual((await twoBranches(join, charge)).output, ["ann", "bob"]);
});

test("branches that nothing tells apart fail, and get no result", async () => {
  const got = [];
  const { failure, logs } = await twoBranches(inTurn, async (ctx, who) => {
    got.push([ctx.attempt, await ctx.step("charge", () => who)]);
  });
  assert.deepEqual([failure.type, got.map(([attempt]) => attempt)], ["StepOrderChanged", [1, 1]]);
  for (const text of [failure.message, logs[0]]) assert.match(text, /Give the calls different names/);
});

test("a loop may await something else between steps of one name", async () => {
  let calls = 0;
  const { output } = await playing(async (_, ctx) => {
    const returning = async () => (await sleep(1), ctx.step("poll", () => ++calls));
    const awaiting = async () => {
      await sleep(1);
      const result = await ctx.step("poll", () => ++calls);
      await sleep(1);
      return result;
    };
    const results = [];
    for (const poll of [returning, returning, awaiting, awaiting]) results.push(await poll());
    await ctx.wait(1);
    return results;
  });
  assert.deepEqual([output, calls], [[1, 2, 3, 4], 4]);
});

test("arguments may change between attempts, and a list its order", async () => {
  const { output } = await playing(async (_, ctx) => {
    const first = await ctx.step("first", (attempt) => attempt, ctx.attempt);
    const names = ctx.attempt === 1 ? ["ann", "bob"] : ["bob", "ann"];
    const greeted = await Promise.all(names.map((name) => ctx.step("greet", (who) => who, name)));
    await ctx.wait(1);
    return [first, greeted];
  });
  assert.deepEqual(output, [1, ["bob", "ann"]]);
});

test("a timer that has won against a step wins again", async () => {
  const { output } = await playing(async (_, ctx) => {
    const decided = gate();
    const winner = await Promise.race([ctx.step("slow", () => decided.opened), sleep(5, "timer")]);
    await ctx.step("after", () => decided.open("step"));
    await ctx.wait(1);
    return winner;
  });
  assert.equal(output, "timer");
});

test("a recorded call that does not come is not awaited for ever", async () => {
  const entries = [];
  const attempt = (main) => {
    const append = async (_, added) => void entries.push(...added);
    const recorder = { patienceMs: 20, now: () => 0, stopError() {}, append };
    const journal = new Journal(recorder, [...entries], new Checkpointed());
    const step = (name, args) =>
      journal.call(() => ({ kind: "step", name, args, execute: async () => args, read: ({ value }) => value }));
    return journal.run(() => nextTurn().then(() => main(step)));
  };
  await attempt((step) => step("a", "1"));
  assert.equal((await attempt((step) => step("a", "2"))).value, "1", "only the arguments have changed");
  const { error } = await attempt((step) => step("b", "1"));
  assert.deepEqual([error.type, error.retryable, entries.length], ["StepOrderChanged", true, 1]);
});

test("a caught failure is the same in all attempts", async () => {
  class BankError extends Error {}
  const cases = [
    [new BankError("away"), "BankError"],
    [new TaskError("Declined", "away"), "Declined"],
    [Object.freeze(new RangeError("away")), "RangeError"],
    ["away", "Error"],
  ];
  for (const [thrown, type] of cases) {
    const seen = [];
    const { journal } = await playing(async (_, ctx) => {
      const error = await ctx.step("charge", () => Promise.reject(thrown)).catch((caught) => caught);
      seen.push([error instanceof StepFailed, error.type, error.message]);
      await ctx.wait(1);
    });
    assert.deepEqual(seen, [seen[1], [true, type, "away"]]);
    assert.deepEqual(journal[0].failure, { type, message: "away" });
  }
});

test("a failure that is thrown again after another step is final", async () => {
  const effects = [];
  const { failure } = await playing(async (_, ctx) => {
    effects.push("attempt");
    try {
      await ctx.step("charge", () => Promise.reject(new RangeError("away")));
    } finally {
      await ctx.step("release", () => effects.push("release"));
    }
  });
  assert.deepEqual([failure.type, effects], ["RangeError", ["attempt", "release"]]);
});

test("a step that fails before it is awaited is tried again", async () => {
  const { output } = await playing(async (_, ctx) => {
    const flight = ctx.step("flight", () => sleep(5, "LH 400"));
    const hotel = ctx.step("hotel", () => (ctx.attempt === 1 ? Promise.reject(new Error("away")) : "room 12"));
    return [await flight, await hotel];
  });
  assert.deepEqual(output, ["LH 400", "room 12"]);
});

test("an attempt ends after its steps, and they keep their context", async () => {
  const storage = new AsyncLocalStorage();
  const { journal } = await playing(async (_, ctx) => {
    await ctx.step("fails", () => Promise.reject(new Error("away"))).catch(() => {});
    storage.run("own", () => void ctx.step("late", () => sleep(5).then(() => storage.getStore())));
  });
  assert.equal(journal.at(-1).value, "own");
});

test("wrong calls fail the task before they have an effect, also if they are caught", async () => {
  const never = () => assert.fail("the step was executed");
  const cases = [
    [(ctx) => Promise.all(Array.from({ length: 1001 }, () => ctx.child("other"))), /1000 child runs are open/],
    [(ctx) => ctx.reply({ name: "go" }, 1), /what ctx.receive has returned/],
    [(ctx) => ctx.continueWith(NaN), /NaN/],
    [(ctx) => ctx.step("a", () => ctx.patched("tax")), /inside of the step `a`/],
    [(ctx) => Promise.all([1, 2].map(async (n) => (await n, ctx.patched("tax")))), /only the main one/],
    [(ctx) => ctx.wait("soon"), /no duration/],
    [(ctx) => ctx.wait(new Date(NaN)), /invalid Date/],
    [(ctx) => ctx.receive([]), /expected 1 to 16/],
    [(ctx) => ctx.publish("state", new Map()), /of the type Map/],
    [(ctx) => ctx.child("other", NaN), /NaN/],
    [(ctx) => ctx.step({ name: "a", undo: never }, never), /not in the option `undo`/],
    [(ctx) => ctx.step("a", Promise.resolve()), /needs a function/],
    [(ctx) => ctx.step("a", () => ctx.wait(1)), /inside of the step `a`/],
  ];
  for (const [misuse, message] of cases) {
    const { failure } = await playing((_, ctx) => misuse(ctx).catch(() => {}));
    assert.equal(failure.type, "InvalidStep");
    assert.match(failure.message, message);
  }
});

test("a cancellation during a step undoes it, and ends a loop that catches everything", async () => {
  const [aborter, undone] = [new AbortController(), []];
  const release = (result) => undone.push(result);
  const endless = async (_, ctx) => {
    for (let n = 1; ; n++) {
      await ctx.step({ name: "hold", undo: release }, () => (n === 2 && aborter.abort(), n)).catch(() => {});
    }
  };
  const { status } = await playing(endless, { cancel: aborter.signal }, { undo: [release] });
  assert.deepEqual([status, undone], ["cancelled", [2, 1]]);
});

test("children are played or replaced, and a function may wait for ever", async () => {
  const nap = task("nap", async (time, ctx) => (await ctx.wait(time), ctx.now()));
  const parent = async (_, ctx) => {
    await ctx.publish("woke", await ctx.child(nap, "1h30m"));
    await ctx.child("other").catch((error) => ctx.publish("failed", [error instanceof ChildFailed, error.type]));
    await ctx.receive("never");
  };
  const options = { start: new Date(0), children: { other: () => Promise.reject(new RangeError()) } };
  const { status, published } = await playing(parent, options, { children: [nap, "other"] });
  assert.equal(status, "waiting");
  assert.deepEqual(published, { woke: ["1970-01-01T01:30:00.000Z"], failed: [[true, "RangeError"]] });
  await assert.rejects(playing(parent), /not among the `children`/);
});

test("a wait ends between the years 1970 and 9999", async () => {
  assert.equal((await playing((_, ctx) => ctx.wait(new Date("1960-01-01")))).status, "succeeded");
  for (const late of [new Date(8.64e15), "3000000d"]) {
    for (const call of [(_, ctx) => ctx.wait(late), (_, ctx) => ctx.receive("a", late)]) {
      const { failure } = await playing(call);
      assert.deepEqual([failure.type, failure.message], ["InvalidStep", "a wait can't end after the year 9999"]);
    }
  }
});

test("waits take the durations and moments of Temporal", async () => {
  const start = Temporal.Instant.from("2030-03-30T00:00Z");
  const noon = Temporal.ZonedDateTime.from("2030-04-02T12:00[Europe/Berlin]");
  const hour = Temporal.Duration.from({ hours: 1 });
  const waits = [
    [(ctx) => ctx.wait(Temporal.Duration.from("P1DT30M")), "2030-03-31T00:30:00.000Z"],
    [(ctx) => ctx.wait(hour.negated()), "2030-03-30T00:00:00.000Z"],
    [(ctx) => ctx.wait(start.add({ nanoseconds: 1 })), "2030-03-30T00:00:00.001Z"],
    [(ctx) => ctx.wait(noon), "2030-04-02T10:00:00.000Z"],
    [(ctx) => ctx.receive("never", hour), "2030-03-30T01:00:00.000Z"],
    [(ctx) => ctx.receive("never", { timeout: noon }), "2030-04-02T10:00:00.000Z"],
    [(ctx) => ctx.receive("go", noon), "2030-03-30T01:00:00.000Z"],
  ];
  for (const [wait, end] of waits) {
    const options = { start, signals: [{ name: "go", at: hour }] };
    const { output } = await playing((_, ctx) => wait(ctx).then(() => ctx.now()), options);
    assert.equal(output, end, String(wait));
  }
  for (const [time, message] of [
    [Temporal.Duration.from({ months: 1 }), /add it to a ZonedDateTime/],
    [noon.toPlainDateTime(), /is no duration/],
  ]) {
    for (const call of [(_, ctx) => ctx.wait(time), (_, ctx) => ctx.receive("a", time)]) {
      assert.match((await playing(call)).failure.message, message);
    }
  }
});

test("a failed undo needs attention", async () => {
  const release = (seat) => assert.equal(seat, "b");
  const book = task("book", { undo: [release] }, async (_, ctx) => {
    for (const name of "ab") await ctx.step({ name, undo: release }, () => name);
    throw new TaskError("Full", "no trip", { retryable: false });
  });
  const { status, undone, failure, undoFailure } = await play(book, null);
  assert.deepEqual(
    [status, undone, failure.type, undoFailure.type],
    ["needs_attention", ["b"], "Full", "AssertionError"],
  );
  assert.equal((await playing((_, ctx) => ctx.child(book), {}, { children: [book] })).status, "waiting");
});
