// Durable functions with a real node. Killed workers and nodes are scenarios of the conformance suite.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { inspect } from "node:util";
import { context, ROOT_CONTEXT, trace } from "@opentelemetry/api";
import { ChildFailed, Encryption, expr, StepTemplate, task, TaskError, Workflow } from "quorus-sdk";
import { DevCluster, play } from "quorus-sdk/testing";
import { subscriptionTask } from "../build/examples/subscription.mjs";
import { gate, library, program, quiet, run as runProgram, startTask, until } from "./helpers.js";

// One worker with one slot serves most tests.
let cluster, client, handler, undone;
const retry = { initialInterval: "10ms" };
const release = (result, input) => void undone.push([result, input]);
const kid = task("kid", async (input, ctx) => {
  if (input === "fail") throw new TaskError("Broken", "as told", { retryable: false });
  if (input === "sleep") await ctx.wait("1h");
  return ctx.traceparent;
});
const durable = task("durable", { retry, undo: [release], children: [kid] }, (input, ctx) => handler(input, ctx));
/** The tenth month is long, so the run stays in its first round. */
const dueMs = (months) => (months < 10 ? months * 50 : 3_600_000);
const subscription = subscriptionTask(
  async () => {},
  (start, months) => new Date(start.getTime() + dueMs(months)),
);

before(async () => {
  cluster = await DevCluster.start({ shards: 1 });
  client = cluster.client();
  await cluster.worker({ tasks: [durable, kid, subscription], logger: quiet });
});
after(() => cluster?.stop());

function execute(given, input = null) {
  [handler, undone] = [given, []];
  return client.start(durable, input);
}

const suspended = (run) =>
  until(async () => {
    const [step] = (await run.describe()).steps;
    return step?.journal?.wait && step;
  });

async function why(run) {
  const env = { PATH: process.env.PATH, QUORUS_ENDPOINTS: cluster.endpoints.join() };
  return (await runProgram(program("quorus"), ["runs", "why", run.id], { env })).stdout;
}

test("sleeping functions take no slot", async () => {
  const sleepy = (input, ctx) => (input === "sleep" ? ctx.wait("1h") : "awake");
  const runs = await Promise.all(Array.from({ length: 20 }, () => execute(sleepy, "sleep")));
  await Promise.all(runs.map(suspended));
  assert.equal(await (await execute(sleepy)).result(), "awake");
  assert.match(await why(runs[0]), /wait|sleep/);
  await Promise.all(runs.map((run) => run.terminate()));
});

test("signals are received once and in order, whenever they come", async () => {
  const sent = gate();
  const failed = new Set();
  const run = await execute(async (_, ctx) => {
    await sent.opened;
    const values = [];
    while (values.length < 3) {
      const { value } = await ctx.receive(["go", "other"]);
      // The attempt ends right after the waking.
      if (!failed.has(value) && failed.add(value)) throw new Error("again");
      await ctx.publish("got", values.push(value));
    }
    return values;
  });
  await run.signal("go", "before");
  sent.open();
  await run.signal("other", "during");
  await until(async () => (await run.state("got")) === 2);
  await suspended(run);
  assert.match(await why(run), /\bgo\b/);
  await run.signal("go", "after");
  assert.deepEqual(await run.result(), ["before", "during", "after"]);
  const followed = [];
  for await (const value of run.follow("got")) followed.push(value);
  assert.deepEqual([followed, await run.state("none")], [[1, 2, 3], undefined]);
});

test("a signal that lost against the timeout stays stored", async () => {
  const seen = [];
  const run = await execute(async (_, ctx) => {
    seen.push(await ctx.receive("go", 1));
    await ctx.step("send", () => client.run(ctx.runId).signal("go", "late"));
    return (await ctx.receive("go")).value;
  });
  assert.deepEqual([await run.result(), seen], ["late", [undefined, undefined]]);
});

test("a parent and its children share a slot and a trace, and are cancelled together", async () => {
  handler = async (input, ctx) => [
    await ctx.child(kid, input),
    await ctx.child(kid, "fail").catch((error) => error instanceof ChildFailed && error.message),
  ];
  const traceId = randomBytes(16).toString("hex");
  const run = await client.start(durable, null, { traceparent: `00-${traceId}-${"1".repeat(16)}-01` });
  const [traceparent, message] = await run.result();
  assert.match(`${traceparent} ${message}`, new RegExp(`${traceId}.*as told`));

  const parent = await client.start(durable, "sleep");
  const { runId } = await until(async () => (await client.listRuns("workflow=kid status=running").next()).value);
  assert.match(await why(parent), new RegExp(`${runId}|kid`));
  await parent.cancel();
  assert.equal((await client.run(runId).wait()).status, "cancelled");
});

test("each recorded step is undone once, after a cancellation or a failure", async () => {
  for (const end of ["sleeping", "running", "failing"]) {
    const began = gate();
    const run = await execute(async (_, ctx) => {
      await ctx.step({ name: "one", undo: release }, () => 1);
      await ctx.step({ name: "two", undo: "release" }, async () => {
        began.open();
        if (end === "running") await once(ctx.signal, "abort");
        return 2;
      });
      if (end === "failing") throw new TaskError("Declined", "no", { retryable: false, nothingDone: true });
      await ctx.wait("1h");
    }, end);
    await (end === "sleeping" ? suspended(run) : began.opened);
    if (end !== "failing") await run.cancel();
    await run.wait();
    assert.deepEqual(undone.flat(), [2, end, 1, end]);
  }
});

test("a step with an undo is not executed without a compensation", async () => {
  handler = (_, ctx) => ctx.step({ name: "one", undo: release }, assert.fail);
  const bare = new Workflow("bare");
  bare.step("work", "durable");
  await client.apply(bare);
  await assert.rejects((await client.start(bare)).result(), /InvalidStep.*durable\.undo/);
  await assert.rejects(client.start(task("bare", () => {})), /not made of a function/);
});

test("steps side by side and a caught failure are the same in the next attempt", async () => {
  const calls = [];
  const run = await execute(async (_, ctx) => {
    const bobPaid = gate();
    const step = (name, body) => ctx.step(name, () => (calls.push(name), body()));
    const order = async (who) => {
      await step("price", () => who === "ann" && bobPaid.opened);
      return step("charge", () => (bobPaid.open(), who));
    };
    const receipts = await Promise.all([order("ann"), order("bob")]);
    const failure = await step("mail", () => Promise.reject(new RangeError("away"))).catch(({ type }) => type);
    // Together these are too large for one append.
    const large = await Promise.all([1, 2, 3].map(() => step("large", () => "x".repeat(1_600_000))));
    if (ctx.attempt === 1) throw new Error("again");
    return [receipts, failure, large.join("").length];
  });
  assert.deepEqual([await run.result(), calls.length], [[["ann", "bob"], "RangeError", 4_800_000], 8]);
  const journal = await run.journal();
  assert.deepEqual([journal[4].failure.type, journal[7].value.length], ["RangeError", 1_600_000]);
});

test("a result that is too large fails the task, also if that is caught", async () => {
  const run = await execute((_, ctx) => ctx.step("large", () => "x".repeat(2 ** 21)).catch(() => {}));
  await assert.rejects(run.result(), /CheckpointRefused/);
});

test("a node writes the same journal as play", async () => {
  const input = { customer: "ada", cents: 1000 };
  const run = await client.start(subscription, input);
  await until(async () => (await run.state("billed"))?.months >= 3);
  await run.signal("price", 1200);
  await run.signal("cancel");
  const output = await run.result();
  const journal = await run.journal();
  // Each signal comes just before the end of the month in which the node has received it.
  const signals = journal.flatMap(({ signal: name, value }, index) => {
    const months = journal.slice(0, index).filter((entry) => entry.name === "bill").length;
    return name ? [{ name, value, at: dueMs(months) - 1 }] : [];
  });
  const played = await play(subscription, input, { start: new Date(journal[0].value), signals });
  const brief = ({ kind, name, value, signal }) => [kind, name, value ?? null, signal];
  assert.deepEqual([played.output, played.journal.map(brief)], [output, journal.map(brief)]);
});

test("steps in a checkpoint go on in the journal, also with long names", async () => {
  const calls = [];
  const [a, b, c, d] = ["a".repeat(300), "b", "c", "d".repeat(300)];
  const run = await execute(async (_, ctx) => {
    if (ctx.attempt === 1) {
      await ctx.checkpoint({ "quorus.steps": [{ name: a, result: 7 }, { name: b }, { name: c, result: null }] });
      throw new Error("again");
    }
    const results = await Promise.all([a, b, c, d].map((name) => ctx.step(name, () => calls.push(name))));
    await ctx.wait(1);
    return results;
  });
  assert.deepEqual(await run.result(), [7, 1, null, 2]);
  assert.deepEqual(calls, [b, d]);
});

test("a journal has no secret and no encrypted value, and is read without a worker", async () => {
  const encryption = Encryption.fromText(`k1:${randomBytes(32).toString("base64")}`, { fields: ["card"] });
  const inner = task("inner", { queue: "hidden" }, (input) => input);
  const options = { queue: "hidden", undo: [release], children: [inner] };
  const hidden = task("hidden", options, async ({ card, token }, ctx) => {
    await ctx.step({ name: `use ${token}`, undo: release }, () => [card, token]);
    await ctx.step("fail", () => Promise.reject(new Error(`${card} ${token}`))).catch(() => {});
    await ctx.publish("state", { ...(await ctx.child(inner, { card })), token });
    await ctx.wait("1h");
  });
  const settings = { tasks: [hidden, inner], encryption, secrets: { values: { token: "MARKER-token" } } };
  const worker = await cluster.worker(settings);
  const given = { with: { card: expr("input.card"), token: expr("secrets.token") } };
  const run = await startTask(cluster.client({ encryption }), hidden, { card: "MARKER-card" }, given);
  await until(async () => (await suspended(run)).journal.wait === "wait");
  await worker.stop();
  assert.deepEqual(await run.state("state"), { card: "MARKER-card", token: "***" });
  assert.deepEqual((await run.journal("work"))[0].value, ["MARKER-card", "***"]);

  undone = [];
  await cluster.worker(settings);
  await run.cancel();
  for await (const event of client.run(run.id).watch()) assert.doesNotMatch(inspect(event, { depth: null }), /MARK/);
  assert.deepEqual(undone, [[["MARKER-card", "***"], { card: "MARKER-card", token: "MARKER-token" }]]);
});

test("a trace goes from the caller into steps, and into the runs that they start", async (t) => {
  const spans = recordSpans();
  t.after(() => (trace.disable(), context.disable()));
  const starter = (_, ctx) => ctx.step("start", async () => (await client.start(kid, null)).id);
  const run = await trace.getTracer("test").startActiveSpan("caller", () => execute(starter));
  await client.run(await run.result()).result();
  assert.deepEqual(spans.map(({ name }) => name).join(), "caller,durable,start,kid");
  assert.equal(new Set(spans.map(({ traceId }) => traceId)).size, 1);
  assert.equal(spans[2].parentId, spans[1].spanId);
});

/** The least that an SDK of OpenTelemetry does. */
function recordSpans() {
  const [spans, storage] = [[], new AsyncLocalStorage()];
  context.setGlobalContextManager({
    active: () => storage.getStore() ?? ROOT_CONTEXT,
    with: (given, call, _, ...args) => storage.run(given, call, ...args),
    disable() {},
  });
  function startActiveSpan(name, ...rest) {
    const outer = rest.length === 3 ? rest[1] : context.active();
    const { traceId = randomBytes(16).toString("hex"), spanId: parentId } = trace.getSpanContext(outer) ?? {};
    spans.push({ name, traceId, parentId, spanId: randomBytes(8).toString("hex"), traceFlags: 1 });
    const span = trace.wrapSpanContext(spans.at(-1));
    return context.with(trace.setSpan(outer, span), rest.at(-1), undefined, span);
  }
  trace.setGlobalTracerProvider({ getTracer: () => ({ startActiveSpan }) });
  return spans;
}

function startOrdinary(t) {
  const env = { PATH: process.env.PATH, QUORUS_ENDPOINTS: cluster.endpoints.join() };
  const child = spawn(process.execPath, [join(library, "test/ordinary.js")], { env, detached: true });
  t.after(() => child.kill("SIGKILL"));
  const output = { text: "" };
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk) => (output.text += chunk));
  return { child, output, exit: once(child, "close") };
}

test("a worker survives the stray errors of tasks, and a signal to all its processes", async (t) => {
  const ordinary = task("ordinary", { queue: "ordinary", retry: { maxAttempts: 1 } }, () => "elsewhere");
  const { child, output, exit } = startOrdinary(t);
  assert.equal(await (await client.start(ordinary, "rejection")).result(), "done");
  await assert.rejects((await client.start(ordinary, "callback")).result(), /ENOENT/);

  const run = await client.start(ordinary, "process");
  await until(() => output.text.includes("spawned"));
  child.kill("SIGTERM");
  await until(() => output.text.includes("the worker is stopping"));
  process.kill(-child.pid, "SIGTERM");
  assert.deepEqual(await exit, [0, null]);

  // The task was released, and has not failed. An error from outside of tasks ends the process as usual.
  const second = startOrdinary(t);
  assert.equal(await run.result(), "done");
  second.child.kill("SIGUSR2");
  assert.deepEqual(await second.exit, [1, null]);
  assert.match(second.output.text, /not of a task/);
});

test("a blocked event loop does not use up the time of a call", async () => {
  const run = await execute(() => "done");
  const result = cluster.client({ timeoutMs: 1000 }).run(run.id).result();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100);
  assert.equal(await result, "done");
});

test("a secret is masked in each caught failure, and refused for a child", async () => {
  const messages = [];
  const leaky = task("leaky", { queue: "leaky", children: [kid] }, async (token, ctx) => {
    for (const error of [new Error(token), Object.freeze(new TaskError("Frozen", token))]) {
      await ctx.step("fail", () => Promise.reject(error)).catch(({ message }) => messages.push(message));
    }
    await ctx.wait(new Date("1960-01-01"));
    await ctx.child(kid, { token });
  });
  await cluster.worker({ tasks: [leaky], logger: quiet, secrets: { values: { token: "MARKER-token" } } });
  const run = await startTask(client, leaky, null, { with: expr("secrets.token") });
  await assert.rejects(run.result(), /InvalidStep.*must name the secret itself/);
  assert.deepEqual(messages, ["***", "***", "***", "***"]);
});

test("an undo repeats the parameters of a template, which may be secrets", () => {
  const template = new StepTemplate("booking");
  template.step("plain", durable, { token: template.input.token });
  template.step("timed", durable, { token: template.input.token, at: expr("now") });
  const [plain, timed] = template.steps;
  assert.deepEqual([plain.compensate.with, timed.compensate.with], [plain.with, "${self.with}"]);
});

test("a text gets the namespace of the client", async () => {
  const shop = cluster.client({ namespace: "shop" });
  const spec = { steps: [{ id: "a", set: 1 }] };
  const head = "# a text\napi_version: quorus/v1\nkind: Workflow\nmetadata:";
  const yaml = (metadata) => `${head} ${metadata}\nspec: ${JSON.stringify(spec)}`;
  const cases = [
    [shop, "flow", yaml("{name: flow, labels: {namespace: x}}")],
    [shop, "block", yaml("\n  labels:\n    namespace: x\n  name: block")],
    [shop, "json", JSON.stringify({ api_version: "quorus/v1", kind: "Workflow", spec, metadata: { name: "json" } })],
    [shop, "tagged", yaml("!!map\n  ? name\n  : tagged")],
    [client, "own", yaml("\n  name: own\n  namespace: default")],
  ];
  for (const [owner, name, text] of cases) {
    await shop.apply(text);
    await (await owner.start(name)).result();
  }
  await assert.rejects(shop.apply(yaml("\n  name: bad").replace('"set"', '"sett"')), / 6:\d+: /);
});

test("a value may be the text that stands for hidden ones, and may have a long name", async () => {
  const [name, text] = ["long ".repeat(50), "[redacted]"];
  const run = await execute((_, ctx) => ctx.publish(name, text).then(() => text));
  const got = [await run.result(), await run.state(name), (await run.follow(name).next()).value];
  assert.deepEqual(got, [text, text, text]);
});

test("results come back equal from a node, and encrypted ones only to a worker with keys", async () => {
  const [values, got] = [[undefined, null, new Map([[1n, { card: new Date(0) }]])], []];
  const sealed = task("sealed", { queue: "sealed", retry: { ...retry, maxAttempts: 2 } }, async (_, ctx) => {
    got.push(await Promise.all(values.map((value) => ctx.step("make", () => value))));
    await ctx.wait(0);
    await ctx.receive("go");
  });
  const encryption = Encryption.fromText(`k:${randomBytes(32).toString("base64")}`, { fields: ["card"] });
  const knowing = await cluster.worker({ tasks: [sealed], logger: quiet, encryption });
  const run = await client.start(sealed, null);
  await until(() => got.length === 2);
  await suspended(run);
  await knowing.stop();
  assert.doesNotMatch(inspect(await run.journal(), { depth: null }), /card|quorus\.map/);
  await cluster.worker({ tasks: [sealed], logger: quiet });
  await run.signal("go");
  await assert.rejects(run.result(), /DecryptionFailed.*has no keys/);
  assert.deepEqual(got, [values, values]);
});

test("each attempt catches the same failure, also if nodes change it", async () => {
  const seen = [];
  const run = await execute(async (_, ctx) => {
    const fail = () => Promise.reject(new TaskError("QuorusDown", "long ".repeat(2000)));
    await ctx.step("fail", fail).catch(({ type, message }) => seen.push([type, message]));
    await ctx.wait(0);
  });
  await run.result();
  assert.deepEqual(seen, [seen[1], seen[0]]);
});
