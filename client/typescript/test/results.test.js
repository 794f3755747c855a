// The results of steps, and timers beside waits.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { RawValue, stringifyJson, task, TaskError } from "quorus-sdk";
import { play } from "quorus-sdk/testing";
import { Checkpointed } from "../dist/durable/checkpointed.js";
import { record, restore } from "../dist/durable/results.js";
import { Mask } from "../dist/secrets/mask.js";

const playing = (handler, declared = {}) => play(task("played", declared, handler), null);
const stored = (value, secrets = []) => record(value, new Mask(secrets)).json;

test("a result comes back equal, in each attempt and for its undo", async () => {
  const simple = [undefined, null, NaN, -Infinity, -0, 1e300, 1n, 2n ** 63n, -(2n ** 80n), new Date(5), "***"];
  const bytes = [Buffer.from([0, 255]), new Uint8Array([1, 2, 3]).subarray(1), new RawValue(Buffer.from("a"), "avro")];
  const likeTags = ["undefined", "int", "set", "object", "other"].map((tag) => ({ [`quorus.${tag}`]: "x" }));
  const flat = [...simple, ...bytes, ...likeTags, { "quorus.map": new Date(0) }, JSON.parse('{"__proto__": 1}')];
  const values = [...flat, { flat, gap: undefined }, new Set(flat), new Map(flat.map((one) => [one, [one]]))];
  const [got, undone] = [[], []];
  const undo = (result) => void undone.unshift(result);
  const handler = async (_, ctx) => {
    got.push(await Promise.all(values.map((value) => ctx.step({ name: "make", undo }, () => value))));
    await ctx.wait(1);
    throw new TaskError("Over", "undo it", { retryable: false });
  };
  assert.equal((await playing(handler, { undo: [undo] })).failure.type, "Over");
  assert.deepEqual([...got, undone], [values, values, values]);
  assert.ok(Number.isNaN(restore(stored(new Date(NaN))).getTime()));
});

test("plain JSON, instances and `toJSON` are stored without tags", () => {
  class Account {
    cents = 5;
    close() {}
  }
  const shared = { "quorus.set": [], b: 2n ** 60n };
  const value = [shared, shared, { "quorus.other": 1e21 }, '{"quorus.int":"1"}', new Account(), new URL("a:b")];
  assert.equal(stored(value), stringifyJson(value));
  shared.self = new Set([shared]);
  for (const unfit of [shared, { close() {} }, [Symbol()], new Map([[1, /a/]])]) {
    assert.throws(() => stored(unfit), /can't be written as JSON/);
  }
});

test("secrets are masked inside of all results", () => {
  const key = Buffer.from("0123456789abcdef", "hex");
  const secrets = ["quorus", "1234", key.toString("base64")];
  const value = [new Map([["quorus", new Set(["a 1234"])]]), Buffer.from("a1234b"), key, 912345n, new Date(0)];
  const masked = [new Map([["***", new Set(["a ***"])]]), Buffer.from("a***b"), Buffer.from("***"), "9***5", value[4]];
  assert.deepEqual(restore(stored(value, secrets)), masked);
  assert.equal(record(key, new Mask(secrets)).hadSecret, true);
});

test("a result in a checkpoint keeps its types", () => {
  const steps = [
    { name: "a", result: "1970-01-01T00:00:00.000Z", tagged: { "quorus.datetime": "1970-01-01T00:00:00.000Z" } },
    { name: "a", result: null, tagged: { "quorus.undefined": null } },
    { name: "a", result: 7 },
  ];
  const read = new Checkpointed({ "quorus.steps": steps });
  const results = steps.map((_, index) => restore(read.match(index + 1, "a")));
  assert.deepEqual(results, [new Date(0), undefined, 7]);
});

const HOUR = 3_600_000;
const hour = () => sleep(HOUR, "timer", { ref: false });

test("a race of a wait with a timer fails, with the remedy", async () => {
  const races = [
    (ctx) => Promise.race([ctx.receive("go"), hour()]),
    (ctx) => Promise.race([new Promise((resolve) => setTimeout(resolve, HOUR).unref()), ctx.wait("2h")]),
    (ctx) => Promise.any([ctx.child("other"), once(AbortSignal.timeout(HOUR), "abort")]),
    (ctx) => ctx.step("first", () => 1).then(() => Promise.race([ctx.receive("go", "1d"), hour()])),
  ];
  for (const race of races) {
    const { failure } = await playing((_, ctx) => race(ctx).catch(() => {}));
    assert.equal(failure?.type, "InvalidStep");
    assert.match(failure.message, /a timer of 3600000 ms can't end the wait .* ctx\.receive\(names, timeout\)/);
  }
});

test("other timers beside a wait are no mistake, and are logged if they may be one", async () => {
  const stop = (ctx) => once(ctx.signal, "abort");
  const cases = [
    [0, (ctx) => Promise.race([ctx.receive("go", "1m"), hour()])],
    [0, (ctx) => Promise.race([ctx.receive("go"), stop(ctx)])],
    [0, (ctx) => ctx.step("a", () => void hour()).then(() => ctx.receive("go"))],
    [0, (ctx) => sleep(1).then(() => (clearTimeout(setTimeout(() => {}, HOUR)), ctx.receive("go")))],
    [1, (ctx) => Promise.all([ctx.receive("go"), hour()])],
    [1, (ctx) => Promise.race([(async () => await ctx.receive("go"))(), hour()])],
    [1, (ctx) => (setTimeout(() => {}, HOUR).unref(), Promise.race([ctx.receive("go"), stop(ctx)]))],
    [1, (ctx) => Promise.race([ctx.receive("go"), hour(), ctx.step("a", () => 1)]).then(() => stop(ctx))],
  ];
  for (const [lines, wait] of cases) {
    const { failure, logs } = await playing((_, ctx) => wait(ctx));
    assert.deepEqual([failure, logs.length], [undefined, lines], String(wait));
  }
});
