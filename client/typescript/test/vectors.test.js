import assert from "node:assert/strict";
import { syncBuiltinESMExports } from "node:module";
import { test } from "node:test";
import timers from "node:timers/promises";
import { fromBinary, toBinary, create } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { Metadata, Server, ServerCredentials, status } from "@grpc/grpc-js";
import { Client, ConfigurationError, Encryption, parseJson } from "quorus-sdk";
import { StartRunRequestSchema, StartRunResponseSchema } from "quorus-sdk/api/run";
import { Budget } from "../dist/connection/budget.js";
import { Mask } from "../dist/secrets/mask.js";
import { insertSecrets } from "../dist/secrets/secrets.js";
import { Leases } from "../dist/worker/thread/leases.js";
import { vectors } from "./helpers.js";

const sameJson = (actual, expected, name) => assert.deepEqual(parseJson(actual), parseJson(expected), name);

test("the rules of leases give the actions of the vectors", () => {
  const file = vectors("leases");
  for (const { name, steps } of file.vectors) {
    const actions = [];
    const leases = new Leases({
      sendHeartbeat(id, held, progress) {
        const checkpoints = progress.filter(({ checkpoint }) => checkpoint).map(({ lease }) => lease);
        const sent = { id, leases: held.toSorted(), ...(checkpoints.length > 0 && { checkpoints }) };
        actions.push({ send_heartbeat: sent });
      },
      sendOutcome: (lease, { outcome }) => actions.push({ send_outcome: { lease, result: outcome.kind } }),
      cancel: (lease, _, grace) => actions.push({ cancel: { lease, grace_ms: grace } }),
      stop: (lease, why, grace) => actions.push({ stop: { lease, grace_ms: Math.floor(grace), why } }),
      committed: (lease, number) => actions.push({ committed: { lease, number } }),
      refused: (lease, number) => actions.push({ refused: { lease, number } }),
      leaveNode: () => actions.push("leave_node"),
    });
    const inputs = {
      tick: (now) => leases.tick(now),
      registered: (now) => inputs.registered_with(now, file),
      registered_with: (now, times) => leases.registered(now, times.lease_ms, times.heartbeat_interval_ms),
      disconnected: () => leases.disconnected(),
      task: (now, { lease }) => leases.task(now, lease, 0) && actions.push({ start: { lease } }),
      heartbeat_ack: (now, { id, renewed = [], lost = [] }) => leases.heartbeatAck(now, id, renewed, lost),
      outcome_ack: (_, { lease }) => leases.outcomeAck(lease),
      cancel: (now, { lease, grace_ms }) => leases.cancel(now, lease, "", grace_ms),
      checkpoint_refused: (_, { lease, heartbeat_id }) => leases.checkpointRefused(lease, heartbeat_id, ""),
      ended: (_, { lease }) => leases.ended(lease, { outcome: { kind: "succeeded", output: "null" } }),
      checkpoint: (now, { lease, number }) => leases.checkpoint(now, lease, number, "null"),
    };
    inputs.registered(0);
    for (const { at_ms: now, input = "tick", actions: expected } of steps) {
      for (let tick; (tick = leases.nextTick()) < now;) {
        leases.tick(tick);
        assert.deepEqual(actions, [], `${name}: the vector has no action at ${tick} ms`);
      }
      const [kind, fields] = typeof input === "string" ? [input] : Object.entries(input)[0];
      inputs[kind](now, fields);
      assert.deepEqual(actions.splice(0), expected, `${name}, at ${now} ms`);
    }
  }
});

test("secrets are inserted and masked as in the vectors", () => {
  const file = vectors("masking");
  for (const { name, secrets, json, inserted } of file.insert) {
    sameJson(insertSecrets(json, new Map(Object.entries(secrets))), inserted, name);
  }
  for (const { name, secrets, text, masked } of file.text) {
    assert.equal(new Mask(Object.values(secrets)).text(text), masked, name);
  }
  for (const { name, secrets, json, masked } of file.json) {
    sameJson(new Mask(Object.values(secrets)).json(json), masked, name);
  }
});

test("values are encrypted and decrypted as in the vectors", () => {
  const file = vectors("encryption");
  for (const { name, fields, salt, plain, encrypted } of file.encrypt) {
    sameJson(Encryption.fromText(file.keys, { fields }).encrypt(plain, Buffer.from(salt)), encrypted, name);
  }
  for (const { name, encrypted, plain, error } of file.decrypt) {
    const decrypt = () => Encryption.fromText(file.keys).decrypt(encrypted);
    if (error) assert.throws(decrypt, { unknown_key: /not among the keys/, damaged: /was changed/ }[error], name);
    else sameJson(decrypt(), plain, name);
  }
  for (const { name, keys } of file.bad_keys) assert.throws(() => Encryption.fromText(keys), ConfigurationError, name);
});

test("misspelt fields are warned of as in the vectors", (t) => {
  const file = vectors("encryption");
  for (const { name, fields, plain, meant } of file.misspelt) {
    const warn = t.mock.method(process, "emitWarning", () => {});
    const encryption = Encryption.fromText(file.keys, { fields });
    encryption.encrypt(plain);
    encryption.encrypt(plain);
    const named = warn.mock.calls.map((call) => call.arguments[0].split("`")[3]);
    assert.deepEqual(named, meant, name);
    warn.mock.restore();
  }
});

test("calls are repeated as in the vectors", async (t) => {
  for (const { name, nodes, tries } of vectors("retries").vectors) {
    const seen = [];
    const pause = t.mock.method(timers, "setTimeout", async (ms) => (seen.at(-1).pause = ms));
    syncBuiltinESMExports();
    const servers = await Promise.all(
      Array.from({ length: nodes }, (_, node) =>
        mockNode(({ requestId }) => tries[seen.push({ node, requestId, pause: 0 }) - 1]),
      ),
    );
    const client = new Client({ endpoints: servers.map(({ endpoint }) => endpoint), env: {} });
    const code = await client.start("shop").then(
      () => "OK",
      (error) => (error.cause?.reason === "OUTCOME_UNKNOWN" ? error.cause : error).code,
    );
    client.close();
    for (const server of servers) server.stop();
    pause.mock.restore();
    syncBuiltinESMExports();

    assert.equal(code, tries.at(-1).reported ?? tries.at(-1).code, name);
    assert.equal(seen.length, tries.length, name);
    for (const [index, { node, wait_ms: [least, most] = [0, 0] }] of tries.entries()) {
      const made = seen[index];
      assert.deepEqual([made.node, made.requestId], [node, seen[0].requestId], name);
      assert.ok(made.requestId !== "" && made.pause >= least && made.pause <= most, `${name}: ${made.pause} ms`);
    }
  }
});

test("repeats need tokens that come with time and with successes", (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const budget = new Budget();
  const tokens = () => Array.from({ length: 1000 }, () => budget.take()).filter(Boolean).length;
  assert.equal(tokens(), 50);
  now += 1000;
  assert.equal(tokens(), 10);
  budget.succeeded(true);
  assert.equal(tokens(), 2);
});

/** A server that answers `StartRun` as a try of a vector says. */
async function mockNode(tryOf) {
  const server = new Server();
  const handle = ({ request, call }, answer) => {
    const { code, retry_after_ms: delay } = tryOf(request);
    if (code === "OK") return answer(null, create(StartRunResponseSchema, { run: { runId: "r" } }));
    if (code === "NO_ANSWER") return streamOf(call).session.destroy();
    const metadata = new Metadata();
    metadata.set("grpc-status-details-bin", Buffer.from(details(delay)));
    return answer({ code: status[code], details: "as the vector says", metadata });
  };
  const serialize = (response) => Buffer.from(toBinary(StartRunResponseSchema, response));
  const deserialize = (bytes) => fromBinary(StartRunRequestSchema, bytes);
  server.register("/quorus.v1.RunService/StartRun", handle, serialize, deserialize, "unary");
  const port = await new Promise((resolve, reject) => {
    server.bindAsync("127.0.0.1:0", ServerCredentials.createInsecure(), (error, bound) =>
      error ? reject(error) : resolve(bound),
    );
  });
  return { endpoint: `127.0.0.1:${port}`, stop: () => server.forceShutdown() };
}

function streamOf(call) {
  return call.stream ?? streamOf(call.nextCall);
}

/** A `google.rpc.Status`, with a `RetryInfo` if there is a delay. */
function details(delayMs) {
  const writer = new BinaryWriter().tag(2, WireType.LengthDelimited).string("as the vector says");
  if (delayMs === undefined) return writer.finish();
  writer.tag(3, WireType.LengthDelimited).fork();
  writer.tag(1, WireType.LengthDelimited).string("type.googleapis.com/google.rpc.RetryInfo");
  writer.tag(2, WireType.LengthDelimited).fork().tag(1, WireType.LengthDelimited).fork();
  writer.tag(1, WireType.Varint).int64(Math.floor(delayMs / 1000));
  writer.tag(2, WireType.Varint).int32((delayMs % 1000) * 1e6);
  return writer.join().join().join().finish();
}
