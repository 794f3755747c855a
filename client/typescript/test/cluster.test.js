// Clients and workers with a real node. Failover, TLS and killed workers are scenarios of the conformance suite.

import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { text as readText } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { inspect } from "node:util";
import {
  CancelledError,
  Encryption,
  expr,
  RawValue,
  ReleasedError,
  StepTemplate,
  task,
  TaskError,
  text,
  Trigger,
  Workflow,
} from "quorus-sdk";
import { WorkerAdminService } from "quorus-sdk/api/worker_admin";
import { DevCluster } from "quorus-sdk/testing";
import { z } from "zod";
import { gate, program, quiet, run as runProgram, startTask, temporaryFolder, until } from "./helpers.js";

let cluster, client;
before(async () => {
  cluster = await DevCluster.start({ shards: 1, flags: ["--cancel-grace", "1s"] });
  client = cluster.client();
  const secrets = { values: { token: "hunter2-token" } };
  await cluster.worker({ concurrency: 8, secrets, logger: quiet, tasks: [dispatch, echo, typed] });
});
after(() => cluster?.stop());

// One worker serves most tests, because each one starts a thread.
let handler;
const dispatch = task("dispatch", (input, ctx) => handler(input, ctx));
const echo = task("echo", (input) => input);
const typed = task("typed", { input: z.object({ cents: z.int(), tip: z.int().default(5) }) }, (order) => order);

function execute(given, input, options) {
  handler = given;
  return startTask(client, dispatch, input, options);
}

async function failureOf(started) {
  const { status, steps } = await (await started).wait();
  assert.equal(status, "failed");
  return { ...steps[0].failure, attempts: steps[0].attempt };
}

test("a task gets its input and context, and its result is the output", async () => {
  const input = { big: 2n ** 63n + 1n, text: "ünï 🙂", list: [1.5, null] };
  const run = await execute(
    (given, { runId, stepId, attempt, token }) => [given, runId, stepId, attempt, token > 0n],
    input,
  );
  assert.deepEqual(await run.result(), [input, run.id, "work", 1, true]);
  const events = [];
  for await (const { type, time } of run.watch()) events.push(time instanceof Date && type);
  assert.deepEqual([events[0], events.at(-1)], ["run_started", "run_ended"]);
  const { status, input: stored, steps } = await client.run(run.id).describe();
  assert.deepEqual([status, stored, steps[0].status], ["succeeded", input, "succeeded"]);
});

test("a schema validates the input before the function is called", async () => {
  assert.deepEqual(await (await startTask(client, typed, { cents: 1 })).result(), { cents: 1, tip: 5 });
  const { type, message, attempts, nothingDone } = await failureOf(startTask(client, typed, { cents: "1" }));
  assert.deepEqual([type, attempts, nothingDone], ["InvalidInput", 1, true]);
  assert.match(message, /^cents: /);
});

test("errors become failures with a type", async () => {
  const declined = new TaskError("CardDeclined", "expired", { retryable: false, details: { code: 54 } });
  const run = await execute(() => Promise.reject(declined));
  await assert.rejects(run.result(), { name: "RunFailedError", message: /CardDeclined.*expired/ });
  const failure = await failureOf(run);
  assert.deepEqual([failure.details, failure.attempts], [{ code: 54 }, 1]);

  class BankError extends Error {}
  const cases = [
    [() => Promise.reject(new BankError("down")), "BankError", 3],
    [() => Promise.reject(new CancelledError()), "Cancelled", 3],
    [() => NaN, "InvalidOutput", 1],
    [() => "x".repeat(2 ** 21), "OutputTooLarge", 1],
    [(_, ctx) => ctx.checkpoint("x".repeat(2 ** 21)), "CheckpointRefused", 1],
  ];
  for (const [given, ...expected] of cases) {
    const { type, attempts } = await failureOf(execute(given));
    assert.deepEqual([type, attempts], expected);
  }
});

test("values that are not JSON pass unchanged", async () => {
  const raw = new RawValue(Uint8Array.of(0, 255), "bytes");
  const workflow = new Workflow("raw");
  workflow.step("work", dispatch);
  handler = () => raw;
  await client.apply(workflow);
  assert.deepEqual((await (await client.start(workflow)).wait()).steps[0].output, raw);
});

test("the next attempt gets the checkpoint, also of a released task", async () => {
  const run = await execute(async (_, ctx) => {
    ctx.addUsage("usd", 0.25);
    if (ctx.attempt === 3) return ctx.lastCheckpoint;
    await ctx.checkpoint([...(ctx.lastCheckpoint ?? []), ctx.attempt]);
    throw ctx.attempt === 1 ? new Error("again") : new ReleasedError();
  });
  assert.deepEqual(await run.result(), [1, 2]);
  assert.deepEqual((await run.describe()).usage, { usd: 0.75 });
});

test("secrets are masked in outputs, logs, failures and results of steps", async () => {
  let seen;
  const reveal = async ({ auth }, ctx) => {
    seen = auth;
    ctx.log("sent %s\nin base64: %s", auth, btoa("hunter2-token"));
    if (ctx.attempt === 1) throw new Error(auth);
    return [auth, await ctx.step("echo", () => auth)];
  };
  const run = await execute(reveal, null, { with: { auth: text`Bearer ${expr("secrets.token")}` } });
  assert.deepEqual([await run.result(), seen], [["Bearer ***", "Bearer ***"], "Bearer hunter2-token"]);
  const lines = await until(async () => {
    const texts = (await run.logs()).lines.map((line) => line.text);
    return texts.some((line) => line.includes("which is masked")) && texts;
  });
  assert.deepEqual(lines.slice(0, 3), ["sent Bearer ***", "in base64: ***==", "Error: Bearer ***"]);
  for await (const { failure } of run.watch()) assert.doesNotMatch(failure?.message ?? "", /hunter2/);

  const missing = await failureOf(execute(reveal, null, { with: expr("secrets.other") }));
  assert.match(`${missing.type} ${missing.message}`, /^QuorusSecretUnavailable .*set QUORUS_SECRET_OTHER/);
});

test("decrypted values are masked in logs and failures", async () => {
  const encryption = Encryption.fromText(`k1:${randomBytes(32).toString("base64")}`, { fields: ["card"] });
  const betray = task("betray", { queue: "betray" }, ({ card, id }, ctx) => {
    ctx.log("order %s has %j", id, card);
    ctx.log("x".repeat(4080) + card.number);
    if (ctx.attempt === 1) throw new RangeError(card.number);
    throw new TaskError("Declined", `pin ${card.pin} of ${card.number}`, { details: { card, copy: card.number, id } });
  });
  const warnings = [];
  await cluster.worker({ tasks: [betray], encryption, logger: { ...quiet, warn: (line) => warnings.push(line) } });
  // The last text is also a part of each encrypted value.
  const card = { number: "MARKER\\4111-1111-1111", pin: 73915, note: "MARKER one\n MARKER two", kind: "encrypted" };
  const run = await startTask(cluster.client({ encryption }), betray, { card, id: "order-7" });
  const failure = await failureOf(run);
  assert.deepEqual([failure.type, failure.message], ["Declined", "pin *** of ***"]);
  assert.deepEqual(failure.details, { card, copy: "***", id: "order-7" });
  const log = await until(async () => {
    const lines = (await run.logs()).lines.map((line) => line.text);
    return lines.includes("RangeError: ***") && lines.join("\n");
  });
  assert.match(log, /order order-7 has \{"number":"\*\*\*","pin":\*\*\*,/);
  assert.match(warnings.join(), /RangeError: \*\*\*/);
  assert.doesNotMatch(log + warnings.join(), /MARK/);
  for await (const event of client.run(run.id).watch()) assert.doesNotMatch(inspect(event, { depth: null }), /MARK/);
});

test("a value that can't be encrypted is not quoted", async () => {
  const encryption = Encryption.fromText(`k1:${randomBytes(32).toString("base64")}`, { fields: ["card"] });
  const broken = new RawValue(Buffer.from('{"card":MARKER}'), "json");
  const garble = task("garble", { queue: "garble" }, async (where, ctx) => {
    if (where === "checkpoint") await ctx.checkpoint(broken);
    if (where === "details") throw new TaskError("Declined", "no", { details: broken });
    return broken;
  });
  await cluster.worker({ tasks: [garble], encryption });
  const types = { output: "EncryptionFailed", checkpoint: "CheckpointRefused", details: "Declined" };
  for (const [where, type] of Object.entries(types)) {
    const failure = await failureOf(await startTask(client, garble, where));
    assert.doesNotMatch(failure.message, /MARK/);
    assert.equal(failure.type, type);
  }
});

test("encrypted fields and checkpoints are readable only with the key", async () => {
  const encryption = Encryption.fromText(`k1:${randomBytes(32).toString("base64")}`, { fields: ["card"] });
  const pay = task("pay", { queue: "encrypted" }, async ({ card }, ctx) => {
    const last = await ctx.step("last", () => card.slice(-4));
    if (ctx.attempt === 1) throw new TaskError("Again");
    return { card, last };
  });
  await cluster.worker({ tasks: [pay], encryption });
  const run = await startTask(cluster.client({ encryption }), pay, { card: "4111-1234" });
  assert.deepEqual(await run.result(), { card: "4111-1234", last: "1234" });
  for await (const { payload } of client.run(run.id).watch())
    assert.doesNotMatch(JSON.stringify([payload]), /4111-|quorus\.steps|^\["1234"/);
  assert.match((await client.run(run.id).result()).card, /^\{\{quorus\.encrypted:k1:/);
});

test("a cancelled run aborts the signal, and a busy loop notices it", async () => {
  const began = gate();
  let seen;
  const run = await execute(async (_, ctx) => {
    began.open();
    await ctx.sleep(60_000).finally(() => (seen = [ctx.signal.aborted, ctx.cancellation.reason]));
  });
  await began.opened;
  await run.cancel({ reason: "not needed" });
  await assert.rejects(run.result(), /was cancelled/);
  assert.deepEqual(seen, [true, "requested"]);

  const busy = (_, ctx) => {
    for (;;) ctx.throwIfCancelled();
  };
  const step = { attemptTimeout: "200ms", retry: { maxAttempts: 1 } };
  assert.match((await failureOf(execute(busy, null, { step }))).type, /Timeout/);
});

test("a function that ignores its signal keeps its slot", async () => {
  const [warned, end] = [gate(), gate()];
  let running = 0;
  const deaf = task("deaf", { queue: "deaf" }, async (_, ctx) => {
    const beside = running++;
    if (ctx.attempt === 1) await end.opened;
    running--;
    return beside;
  });
  await cluster.worker({
    tasks: [deaf],
    logger: { ...quiet, warn: (line) => /keeps its slots/.test(line) && warned.open() },
  });
  const run = await startTask(client, deaf, null, { step: { attemptTimeout: "2s" } });
  await warned.opened;
  end.open();
  assert.equal(await run.result(), 0);
});

test("a worker that stops releases its task with the checkpoint", async () => {
  const stored = gate();
  const long = task("long", { queue: "long" }, async (_, ctx) => {
    if (ctx.lastCheckpoint) return ctx.lastCheckpoint;
    await ctx.checkpoint("half");
    stored.open();
    return ctx.sleep(60_000);
  });
  const first = await cluster.worker({ tasks: [long] });
  const run = await startTask(client, long, null, { step: { retry: { maxAttempts: 1 } } });
  await stored.opened;
  await first.stop();
  const second = await cluster.worker({ tasks: [long] });
  assert.equal(await run.result(), "half");
  const { workers } = await client.call(WorkerAdminService.method.listWorkers, {});
  assert.match(workers.find(({ name }) => name === second.name).labels["quorus.sdk"], /^typescript\//);
});

test("ctx.step calls again only what has no result, also among concurrent steps", async () => {
  const calls = [];
  const run = await execute(async (_, ctx) => {
    const step = (name, value) =>
      ctx.step(name, () => {
        calls.push(name);
        if (name === "flaky" && ctx.attempt === 1) throw new Error("again");
        return value;
      });
    const first = await step("first", { at: new Date(0), id: 2n ** 60n });
    assert.deepEqual(first.at, new Date(0));
    // In attempt 1, the second step is still running when the first one fails the function.
    return [first, ...(await Promise.all([step("flaky", 1), step("nothing", nextTurn())]))];
  });
  assert.deepEqual(await run.result(), [{ at: "1970-01-01T00:00:00.000Z", id: 2n ** 60n }, 1, null]);
  assert.deepEqual(calls, ["first", "flaky", "nothing", "flaky"]);
});

test("a changed order of steps fails, and calls nothing", async () => {
  for (const changed of [["reserve", "ship", "charge"], ["reserve"]]) {
    const calls = [];
    const failure = await failureOf(
      execute(async (_, ctx) => {
        for (const name of ctx.attempt === 1 ? ["reserve", "charge"] : changed) {
          await ctx.step(name, () => calls.push(name)).catch(() => {});
        }
        if (ctx.attempt === 1) throw new TaskError("Again");
      }),
    );
    assert.deepEqual([failure.type, failure.attempts, calls], ["StepOrderChanged", 2, ["reserve", "charge"]]);
    assert.match(failure.message, /step 2.* an earlier attempt recorded `charge` there/);
  }
});

test("ctx.step can't be nested, or mixed with checkpoints", async () => {
  const misuses = [
    (_, ctx) => ctx.step("outer", () => ctx.step("inner", () => 1)),
    (_, ctx) => ctx.checkpoint(1).then(() => ctx.step("a", () => 1)),
    (_, ctx) => ctx.step("a", () => 1).then(() => ctx.checkpoint(1)),
  ];
  for (const misuse of misuses) assert.equal((await failureOf(execute(misuse))).type, "InvalidStep");
});

test("a workflow built in code equals its YAML form", async () => {
  const shop = new Workflow("shop", { input: z.object({ id: z.string() }), owner: "sales", onFailure: "hold" });
  const compensate = { task: { type: "refund" }, with: expr("self.with") };
  const paid = shop.step(
    "pay",
    "charge",
    { id: shop.input.id, note: "${kept}" },
    { queue: "bank", retry: { maxAttempts: 5 }, compensate },
  );
  const approved = shop.step("ask", { approval: { approvers: ["sales"] }, if: expr`${paid.output.cents} > ${100}` });
  const packed = shop.forEach(
    "pack",
    paid.output["line-items"],
    (each, item) => {
      const box = each.step("box", "box", { item, by: approved.output }, { onCrash: "fail" });
      return each.step("label", { http: { url: text`https://labels.example.org/${box.output[0]}` } }).output.body;
    },
    { maxParallel: 2, timeout: "1h" },
  );
  shop.repeat("poll", (round) => ({ until: round.step("look", "look").output.done }), {
    maxIterations: 3,
    needs: [packed],
  });
  shop.group("rest", (inner) => void inner.step("pause", { wait: { for: "1m" } }), {
    needs: [{ step: paid, accept: ["skipped"] }],
  });
  shop.finally.step("tell", { set: paid.status });
  shop.returns(packed.output.items);

  const yaml = `
api_version: quorus/v1
kind: Workflow
metadata: {name: shop, owner: sales}
spec:
  on_failure: hold
  input_schema: {type: object, properties: {id: {type: string}}, required: [id]}
  steps:
    - id: pay
      task: {type: charge, queue: bank}
      with: {id: "\${input.id}", note: "$\${kept}"}
      retry: {max_attempts: 5}
      compensate: {task: {type: refund}, with: "\${self.with}"}
    - {id: ask, needs: [pay], if: "steps.pay.output.cents > 100", approval: {approvers: [sales]}}
    - id: pack
      needs: [pay, ask]
      timeout: 1h
      for_each:
        in: '\${steps.pay.output["line-items"]}'
        max_parallel: 2
        collect: "\${steps.label.output.body}"
        steps:
          - {id: box, task: {type: box, on_crash: fail}, with: {item: "\${item}", by: "\${steps.ask.output}"}}
          - {id: label, needs: [box], http: {url: "https://labels.example.org/\${steps.box.output[0]}"}}
    - {id: poll, needs: [pack], repeat: {until: steps.look.output.done, max_iterations: 3, steps: [{id: look, task: {type: look}}]}}
    - {id: rest, needs: [{step: pay, accept: [skipped]}], group: {steps: [{id: pause, wait: {for: 1m}}]}}
  finally:
    - {id: tell, set: "\${steps.pay.status}"}
  output: "\${steps.pack.output.items}"
`;
  const written = await client.apply(yaml);
  const built = await client.apply(shop);
  assert.deepEqual([written.changed, built.changed, built.digest], [true, false, written.digest]);
  await assert.rejects(client.start(shop, { id: 1 }), { code: "INVALID_ARGUMENT" });
});

test("strings of a built workflow stay text", async () => {
  const strings = ["${input.n}", "$${a}", "$$${", "$", "null", "1e3", "a\u2028\u0085\u007f\t🙂"];
  const workflow = new Workflow("texts");
  const price = text`$${workflow.input.n} and ${"${b}"}`;
  const step = workflow.step("echo", echo, { strings, price, big: 2n ** 63n, literal: expr`${'"}\\'} + ${"é"}` });
  await client.apply(workflow.returns(step.output));
  const expected = { strings, price: "$7 and ${b}", big: 2n ** 63n, literal: '"}\\é' };
  assert.deepEqual(await (await client.start(workflow, { n: 7 })).result(), expected);
  assert.throws(() => `${workflow.input.n}`, /use text`...`/);
  assert.throws(() => ({ ...workflow.input }), /can't be spread/);
  assert.throws(() => workflow.step("a", echo, 1, { retries: 2 }), /Step has no field `retries`/);
});

test("a workflow contains the templates that it uses", async () => {
  const input = z.object({
    who: z.string(),
    word: z.string().default("hello"),
    namespace: z.string().default("default"),
  });
  const greet = new StepTemplate("greet", { input, sharedWith: ["*"] });
  // A queue takes no expression, but a parameter.
  const said = greet.step("first", echo, text`${greet.input.word} ${greet.input.who}`, {
    queue: greet.input.namespace,
  });
  greet.returns(said.output);
  const outer = new StepTemplate("outer");
  outer.returns(outer.use("inner", greet, { who: outer.input.who, word: "bye" }).output);

  const workflow = new Workflow("greetings");
  const first = workflow.step("first", { set: workflow.input });
  const each = workflow.forEach("each", first.output, (scope, who) => scope.use("nested", outer, { who }).output);
  const direct = workflow.use("direct", greet, { who: first.output[0] }, { defaults: { timeout: "1m" } });
  const { warnings } = await client.apply(workflow.returns([direct.output, each.output.items]));
  assert.deepEqual(warnings, []);
  assert.deepEqual(await (await client.start(workflow, ["ada", "bo"])).result(), ["hello ada", ["bye ada", "bye bo"]]);

  assert.throws(() => workflow.step("a", echo, 1, { queue: workflow.input.queue }), /can't have this expression/);
  workflow.finally.use("other", new StepTemplate("greet"));
  assert.throws(() => workflow.toDefinition(), /two different templates have the name `greet`/);
});

test("a shared template is used by name", async () => {
  const double = new StepTemplate("double", { sharedWith: ["*"], description: "doubles" });
  double.returns(double.step("double", { set: expr`${double.input.n} * 2` }).output);
  const file = join(temporaryFolder(), "double.json");
  writeFileSync(file, JSON.stringify(double.toDefinition()));
  await runProgram(program("quorus"), ["apply", "-f", file], {
    env: { PATH: process.env.PATH, QUORUS_ENDPOINTS: cluster.endpoints.join() },
  });

  const workflow = new Workflow("doubling");
  await client.apply(workflow.returns(workflow.use("twice", "double", { n: workflow.input }).output));
  assert.equal(await (await client.start(workflow, 21)).result(), 42);
});

test("a race, and a carried value", async () => {
  const workflow = new Workflow("racing");
  const race = workflow.group(
    "race",
    (scope) => {
      scope.step("slow", { wait: { for: "1h" } });
      scope.step("fast", { set: 1 });
    },
    { race: true },
  );
  const loop = workflow.repeat(
    "loop",
    (scope, _, carried) => {
      const more = scope.step("more", { set: { value: expr`${carried.value} * 2` } });
      return { next: expr`${carried}.merge(${more.output})`, until: expr`${carried.value} >= 8` };
    },
    { initial: { value: race.output.output, note: "${kept}" }, maxIterations: 5 },
  );
  await client.apply(
    workflow.returns([race.output.winner, loop.output, expr`hash.sha256(text(${loop.output.iterations}))`]),
  );
  assert.deepEqual(await (await client.start(workflow)).result(), [
    "fast",
    { iterations: 3, carried: { value: 8, note: "${kept}" } },
    createHash("sha256").update("3").digest("hex"),
  ]);
});

test("other steps continue after a computed timeout", async () => {
  const workflow = new Workflow("continuing", { onStepFailure: "continue" });
  const limit = workflow.step("limit", { set: "50ms" });
  workflow.step("late", { signal: { name: "never" }, timeout: limit.output });
  workflow.step("other", { wait: { for: "1s" }, needs: [limit] });
  await client.apply(workflow);
  const { status, steps } = await (await client.start(workflow)).wait();
  assert.deepEqual([status, steps.map((step) => step.status)], ["failed", ["succeeded", "failed", "succeeded"]]);
});

test("credentials of requests have expressions", async (t) => {
  const seen = {};
  const server = createServer(async (request, response) => {
    seen[request.url] = request.method === "POST" ? await readText(request) : request.headers.authorization;
    response.setHeader("content-type", "application/json");
    response.end(JSON.stringify({ access_token: "token", token_type: "Bearer" }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());

  const workflow = new Workflow("logins", { defaults: { allowPrivate: true } });
  const [url, { user }] = [`http://127.0.0.1:${server.address().port}`, workflow.input];
  const methods = {
    basic: { user, password: "${kept}" },
    oauth2: {
      tokenUrl: `${url}/token`,
      clientId: user,
      clientSecret: "s",
      scopes: [user],
      parameters: { audience: user },
      credentialsInBody: true,
    },
    aws: { service: "sqs", region: "eu-central-1", keyId: user, secretKey: "s" },
  };
  for (const [method, auth] of Object.entries(methods)) {
    workflow.step(method, { http: { url: `${url}/${method}`, auth: { [method]: auth } } });
  }
  await client.apply(workflow);
  await (await client.start(workflow, { user: "ada" })).result();
  const form = Object.fromEntries(new URLSearchParams(seen["/token"]));
  assert.deepEqual([form.client_id, form.scope, form.audience], ["ada", "ada", "ada"]);
  assert.deepEqual([seen["/basic"], seen["/oauth2"]], [`Basic ${btoa("ada:${kept}")}`, "Bearer token"]);
  assert.match(seen["/aws"], /^AWS4-HMAC-SHA256 Credential=ada\//);
});

test("a poll starts a run, whose end triggers another", async () => {
  const [fetch, first, second] = ["fetch", "first", "second"].map((name) => new Workflow(name));
  const events = [{ id: 1 }, { id: fetch.input.cursor, note: fetch.input.note }];
  fetch.returns({ events: fetch.step("get", { set: events }).output });
  for (const workflow of [first, second]) workflow.returns(workflow.step("copy", { set: workflow.input }).output);
  const body = expr("event.body");
  const triggers = [
    new Trigger("after", {
      after: { workflows: [first], status: ["succeeded"] },
      start: { workflow: "second", runId: text`second-${body.output.id}`, input: [body.output, "${text}"] },
    }),
    new Trigger("poll", {
      poll: { workflow: fetch, every: "1h30m", firstCursor: 7, input: { note: "${kept}", a: 1.5 } },
      filter: expr`${body.id} > 1`,
      eventId: body.id,
      start: { workflow: first, onConflict: "use_existing", labels: { note: text`n${body.id}` } },
    }),
    new Trigger("posted", {
      format: "cloud_events",
      auth: { signature: [{ env: "HOOK_SECRET" }] },
      signal: { runId: body.id, name: "go", payload: [null], start: { workflow: second, workflowVersion: 1 } },
    }),
  ];
  for (const definition of [fetch, first, second, ...triggers]) assert.ok((await client.apply(definition)).changed);
  await until(async () => (await client.listRuns("workflow=second").next()).value);
  assert.deepEqual(await client.run("second-7").result(), [{ id: 7, note: "${kept}" }, "${text}"]);
  assert.equal((await client.listRuns("workflow=first").next()).value.labels.note, "n7");

  // The command line reads the same definition from the JSON.
  const file = join(temporaryFolder(), "trigger.json");
  for (const trigger of triggers) {
    writeFileSync(file, JSON.stringify(trigger));
    await runProgram(program("quorus"), ["apply", "-f", file], { env: { QUORUS_ENDPOINTS: cluster.endpoints.join() } });
    assert.equal((await client.apply(trigger)).changed, false);
  }
  const wrong = (poll) => client.apply(new Trigger("wrong", { poll, start: { workflow: first } }));
  await assert.rejects(wrong({ workflow: fetch }), { name: "ApiError", message: /event_id/ });
  await assert.rejects(wrong({ workflow: fetch, every: "often" }), { name: "ConfigurationError", message: /often/ });
});

test("a refusal has its reason, and all mistakes of a workflow", async () => {
  await assert.rejects(client.run("none").describe(), { name: "ApiError", code: "NOT_FOUND", reason: "RUN_NOT_FOUND" });
  await assert.rejects(client.run("none").result(), { reason: "RUN_NOT_FOUND" });
  const wrong = new Workflow("wrong");
  for (let index = 0; index < 100; index++) wrong.step(`s${index}`, echo, null, { needs: ["unknown"] });
  await assert.rejects(
    client.apply(wrong),
    ({ violations, message }) => violations.length === 100 && /unknown/.test(message),
  );
});

test("signals, repeated starts, lists and aborted waits", async () => {
  const workflow = new Workflow("waits");
  await client.apply(workflow.returns(workflow.step("go", { signal: { name: "go" } }).output));
  const start = () => client.start(workflow, {}, { requestId: "once", labels: { test: "waits" } });
  const [run, again] = [await start(), await start()];
  assert.equal(again.uid, run.uid);
  await assert.rejects(run.result({ signal: AbortSignal.timeout(50) }), { name: "TimeoutError" });
  await run.signal("go", { n: 1 });
  assert.deepEqual(await run.result(), { n: 1 });
  await until(async () => (await client.listRuns("label.test=waits status=succeeded").next()).value?.runId === run.id);

  const closed = cluster.client();
  const waiting = (await closed.start(workflow, {})).result();
  closed.close();
  await assert.rejects(waiting, /the client is closed/);
});
