// Replays, replies and polls with a real node. The rules of functions are vectors of the conformance suite.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { inspect } from "node:util";
import { Encryption, expr, task, TaskError } from "quorus-sdk";
import { DevCluster, replay } from "quorus-sdk/testing";
import { library, program, quiet, run as runProgram, startTask, temporaryFolder, until } from "./helpers.js";
import { released } from "./released.js";

const encryption = Encryption.fromText(`k:${randomBytes(32).toString("base64")}`, { fields: ["card"] });
let cluster, client;

before(async () => {
  cluster = await DevCluster.start({ shards: 1 });
  client = cluster.client({ encryption });
});
after(() => cluster?.stop());

const repairable = (type, handler) => task(type, { repairable: true, queue: type }, handler);
const serve = (served, options) => cluster.worker({ tasks: [served], logger: quiet, encryption, ...options });
const waitsFor = (run, name) => until(async () => (await run.describe()).steps[0]?.journal?.wait === name);

test("a journal of the last release fits its code, also with the options", async () => {
  const source = { file: join(library, "test/released.json") };
  assert.equal(await replay(task("released", { repairable: true, tidyUp: true }, released), source), 1);
  await assert.rejects(replay(task("released", released), { file: join(library, "package.json") }), /has no journal/);
});

test("a replay names each open run that new code does not fit, from a node and from a file", async () => {
  let calls = 0;
  const version = (between) =>
    repairable("order", async ({ card }, ctx) => {
      await ctx.step(`charge ${card.length}`, () => ++calls);
      await ctx.receive("packed");
      await between(ctx);
      await Promise.race([ctx.receive(["shipped", "lost"], "1h"), ctx.receive("returned")]);
    });
  const first = version(() => {});
  await serve(first);
  const [early, late] = await Promise.all([1, 2].map(() => client.start(first, { card: "1234" })));
  await late.signal("packed");
  await Promise.all([waitsFor(early, "receive packed"), waitsFor(late, "receive shipped, lost")]);
  const file = join(temporaryFolder(), "journal.json");
  const env = { PATH: process.env.PATH, QUORUS_ENDPOINTS: cluster.endpoints.join() };
  writeFileSync(
    file,
    (await runProgram(program("quorus"), ["runs", "journal", late.id, "-o", "json"], { env })).stdout,
  );

  const label = (ctx) => ctx.step("label", () => ++calls);
  const patched = version((ctx) => ctx.patched("labels") && label(ctx));
  assert.deepEqual([await replay(patched, { client }), await replay(patched, { file, encryption })], [2, 1]);
  for (const [source, runId] of [
    [{ client }, late.id],
    [{ file, encryption }, file],
  ]) {
    const { misfits } = await replay(version(label), source).catch((error) => error);
    assert.deepEqual(
      misfits.map((one) => [one.runId, one.type]),
      [[runId, "StepOrderChanged"]],
    );
  }
  await assert.rejects(replay(first, { client: cluster.client(), runId: late.id }), /has no keys/);
  assert.equal(calls, 2);
});

test("a replay of no runs needs their workflow", async () => {
  const idle = repairable("idle", () => {});
  await assert.rejects(replay(idle, { client }), /has no workflow `idle`/);
  await client.apply(idle);
  assert.deepEqual([await replay(idle, { client }), await replay(idle, { client, filter: "workflow=idl*" })], [0, 0]);
  await assert.rejects(replay(idle, { client, filter: "workflow=idle,misspelt" }), /has no workflow `misspelt`/);
  const elsewhere = cluster.client({ namespace: "misspelt" });
  await assert.rejects(replay(idle, { client: elsewhere, filter: "status=open" }), /has no workflows/);
});

test("the start of a repairable function deploys no child", async () => {
  const child = (options) => task("kept-child", options, () => {});
  await client.apply(child({ timeout: "1h" }));
  await client.start(task("kept", { repairable: true, children: [child({})] }, () => {}));
  assert.equal((await client.apply(child({ timeout: "1h" }))).changed, false);
});

const bill = (ctx, customer) => ctx.step("bill", (billed) => billed, customer);
const passes = {
  "its own branch": async (ctx, given) => [await bill(ctx, given)],
  "calls side by side": (ctx, given) => Promise.all([bill(ctx, given), bill(ctx, "bo")]),
  branches: (ctx, given) => Promise.all([given, "bo"].map((one) => ctx.now().then(() => bill(ctx, one)))),
};
for (const [index, [form, pass]] of Object.entries(passes).entries()) {
  for (const change of ["encryption", "argument"]) {
    test(`a loop in ${form} outlives a new ${change}`, async () => {
      const version = (given) =>
        task(`billing-${index}-${change}`, { queue: `billing-${index}-${change}` }, async (_, ctx) => {
          const billed = [];
          while ((await ctx.receive("go")).value) billed.push(await pass(ctx, given));
          return billed;
        });
      const older = await serve(version("ann"), { encryption: undefined });
      const run = await client.start(version("ann"), null);
      await run.signal("go", true);
      await until(async () => (await run.journal()).some(({ name }) => name === "bill"));
      await waitsFor(run, "receive go");
      await older.stop();
      const given = change === "argument" ? "cy" : "ann";
      await serve(version(given), change === "argument" ? { encryption: undefined } : {});
      for (const value of [true, true, false]) await run.signal("go", value);
      const others = index > 0 ? ["bo"] : [];
      assert.deepEqual(
        await run.result(),
        ["ann", given, given].map((one) => [one, ...others]),
      );
    });
  }
}

test("branches after timers get their entries at once when encryption is turned on", async () => {
  const late = repairable("late", async (_, ctx) => {
    await Promise.all(["ann", "bo"].map((one) => ctx.sleep(1).then(() => bill(ctx, one))));
    await ctx.receive("go");
  });
  await serve(late, { encryption: undefined });
  const run = await client.start(late, null);
  await waitsFor(run, "receive go");
  const began = performance.now();
  await replay(late, { client, runId: run.id });
  // A guess would take 10 s.
  assert.ok(performance.now() - began < 9000);
});

test("a loop over the same items in another order gets no result of another item", async () => {
  const version = (items) =>
    repairable("items", async (_, ctx) => {
      for (const item of items) await bill(ctx, item);
      await ctx.receive("go");
    });
  await serve(version(["ann", "bo"]), { encryption: undefined });
  const run = await client.start(version([]), null);
  await waitsFor(run, "receive go");
  await assert.rejects(replay(version(["bo", "ann"]), { client: cluster.client(), runId: run.id }), /in another order/);
});

test("a replay needs no secret", async () => {
  const login = repairable("login", (token, ctx) => ctx.step(`use ${token}`, () => {}).then(() => ctx.receive("go")));
  await serve(login, { secrets: { values: { token: "MARKER-token" } } });
  const run = await startTask(client, login, null, { with: expr("secrets.token") });
  await waitsFor(run, "receive go");
  assert.equal(await replay(login, { client, runId: run.id }), 1);
});

test("callers start one run, and each gets its own reply, with its fields encrypted", async () => {
  const desk = repairable("desk", async (input, ctx) => {
    const signal = await ctx.receive(["ask", "close"]);
    if (signal.name === "close") return;
    await ctx.reply(signal, signal.value ?? new TaskError("Empty", "no question"));
    return ctx.continueWith(input);
  });
  await serve(desk);
  const cards = ["MARKER-1", "MARKER-2", "MARKER-3"];
  const open = () => client.signalWithStart(desk, { card: "MARKER" }, { runId: "desk", name: "hello" });
  const replies = await Promise.all(
    cards.map(async (card) => (await open()).ask("ask", { card }, { id: card.at(-1) })),
  );
  assert.deepEqual(
    replies,
    cards.map((card) => ({ card })),
  );
  const run = client.run("desk");
  await assert.rejects(run.ask("ask"), { name: "AskFailedError", type: "Empty", message: "no question" });
  await assert.rejects(run.ask("close"), { type: "NoReply" });
  assert.deepEqual(await run.ask("ask", { card: cards[0] }, { id: "1" }), replies[0]);
  for await (const event of cluster.client().run("desk").watch()) {
    assert.doesNotMatch(inspect(event, { depth: null }), /MARKER/);
  }
});

test("a long journal keeps its attempt for short waits, but not if the function acts meanwhile", async () => {
  const got = [];
  const busy = repairable("busy", async (_, ctx) => {
    await Promise.all(Array.from({ length: 50 }, (__, index) => ctx.publish("count", index)));
    for (let turn = 0; turn < 10; turn++) await ctx.wait(1);
    await ctx.publish("attempts", ctx.attempt);
    const signal = ctx.receive("go");
    await ctx.sleep(20);
    await ctx.step("between", () => {});
    got.push((await signal).value);
  });
  await serve(busy);
  const run = await client.start(busy, null);
  assert.ok((await until(() => run.state("attempts"))) < 6);
  await waitsFor(run, "receive go");
  await run.signal("go", { card: "1234" });
  await run.result();
  assert.deepEqual(got, [{ card: "1234" }]);
});
