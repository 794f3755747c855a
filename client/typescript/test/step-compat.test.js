// QUORUS_STEP_COMPAT: the steps of version 0.3.0.

import assert from "node:assert/strict";
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, beforeEach, test } from "node:test";
import { task, Worker } from "quorus-sdk";
import { DevCluster, play } from "quorus-sdk/testing";
import { library, quiet, run, startTask } from "./helpers.js";
import { newProject } from "./package.js";

let cluster, handler;
const work = task("work", (_, ctx) => handler(ctx));
const setVariable = (value = "0.3") => void (process.env.QUORUS_STEP_COMPAT = value);

before(async () => {
  setVariable();
  cluster = await DevCluster.start({ shards: 1 });
  await cluster.worker({ tasks: [work], logger: quiet });
});
beforeEach(() => setVariable());
after(() => cluster?.stop());

async function execute(given) {
  handler = given;
  return (await startTask(cluster.client(), work)).result();
}

test("compat: results are JSON in each attempt", async () => {
  const seen = [];
  await execute(async (ctx) => {
    seen.push(await ctx.step("a", () => ({ at: new Date(ctx.attempt), count: 2n, gone: undefined })));
    seen.push(await ctx.step("b", () => {}));
    if (ctx.attempt === 1) throw new Error("again");
  });
  const json = { at: "1970-01-01T00:00:00.001Z", count: 2 };
  assert.deepEqual(seen, [json, null, json, null]);
});

test("compat: a function gets what its step has thrown, and the step is called again", async () => {
  for (const thrown of [new RangeError("busy"), { status: 503 }, undefined]) {
    const seen = [];
    const result = await execute(async (ctx) => {
      try {
        return await ctx.step("send", () => (ctx.attempt === 1 ? Promise.reject(thrown) : "sent"));
      } catch (error) {
        seen.push(error === thrown);
        throw error;
      } finally {
        await ctx.step("note", () => seen.push("note"));
      }
    });
    assert.deepEqual([result, seen], ["sent", [true, "note"]]);
  }
});

test("compat: a function with a journal goes on as it began", async () => {
  let seen;
  setVariable("");
  handler = async (ctx) => {
    const first = await ctx.step("first", () => new Date(ctx.attempt));
    setVariable();
    await ctx.wait("1s");
    seen = [first, await ctx.step("second", () => new Date(2))];
  };
  await play(work, null);
  assert.deepEqual(seen, [new Date(1), new Date(2)]);
});

test("compat: a wait and an unknown value name the variable", async () => {
  await assert.rejects(
    execute((ctx) => ctx.wait("1s")),
    /QUORUS_STEP_COMPAT/,
  );
  assert.throws(() => new Worker({ env: { QUORUS_STEP_COMPAT: "yes" } }), /QUORUS_STEP_COMPAT is `yes`/);
});

test("compat: the compiler has the old types on request", async () => {
  const cwd = newProject();
  mkdirSync(join(cwd, "node_modules"));
  symlinkSync(library, join(cwd, "node_modules/quorus-sdk"));
  symlinkSync(join(library, "node_modules/@types"), join(cwd, "node_modules/@types"));
  const source = `import type { Context } from "quorus-sdk";
    class Seat { since = new Date(); free() {} }
    export const since = async (ctx: Context): Promise<string> => (await ctx.step("a", () => new Seat())).since;`;
  writeFileSync(join(cwd, "old.ts"), source);
  const options = ["--strict", "--noEmit", "--module", "nodenext", "old.ts", "--types"];
  const check = (types) => run(join(library, "node_modules/.bin/tsc"), [...options, types], { cwd });
  await check("node,quorus-sdk/step-compat").catch(({ stdout }) => assert.fail(stdout));
  await assert.rejects(check("node"), { stdout: /TS2345/ });
});
