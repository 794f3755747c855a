import assert from "node:assert/strict";
import { test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Metadata, Server, ServerCredentials, status } from "@grpc/grpc-js";
import { Client, Worker } from "quorus-sdk";
import { ClusterService } from "quorus-sdk/api/cluster";
import { RunStatus } from "quorus-sdk/api/common";
import { JournalKind } from "quorus-sdk/api/journal";
import { QueueService } from "quorus-sdk/api/queue";
import { EventType, RunService } from "quorus-sdk/api/run";
import { WorkerService } from "quorus-sdk/api/worker";
import { WorkflowService } from "quorus-sdk/api/workflow";

const { listQueues, pauseQueue } = QueueService.method;
const { getRun, getRunHistory, watchRun } = RunService.method;
const METHODS = [
  listQueues,
  pauseQueue,
  ClusterService.method.listNodes,
  WorkflowService.method.applyWorkflow,
  getRun,
  getRunHistory,
  watchRun,
];
const SERVING = Buffer.of(8, 1);

/** A node of this cluster that records its calls. `answers` has a function for each method, by name. */
async function mockNode(t, cluster, answers = {}) {
  const server = new Server();
  const calls = [];
  const tries = [];
  const serve = (path, handle) => {
    const handler = (call, answer) => {
      const metadata = new Metadata();
      metadata.set("quorus-cluster", cluster);
      call.sendMetadata(metadata);
      tries.push(...call.metadata.get("quorus-try"));
      Promise.resolve(call.request)
        .then(handle)
        .then((bytes) => answer(null, bytes), answer);
    };
    server.register(path, handler, Buffer.from, Buffer.from, "unary");
  };
  serve("/grpc.health.v1.Health/Check", answers.health ?? (() => SERVING));
  for (const { parent, name, localName, input, output } of METHODS) {
    serve(`/${parent.typeName}/${name}`, async (bytes) => {
      calls.push(localName);
      return toBinary(output, create(output, await answers[localName]?.(fromBinary(input, bytes))));
    });
  }
  const port = await bind(t, server);
  return { address: `127.0.0.1:${port}`, port, calls, tries };
}

function bind(t, server) {
  t.after(() => server.forceShutdown());
  return new Promise((resolve, reject) => {
    server.bindAsync("127.0.0.1:0", ServerCredentials.createInsecure(), (error, bound) =>
      error ? reject(error) : resolve(bound),
    );
  });
}

function clientOf(t, nodes, options) {
  const client = new Client({ endpoints: nodes.map(({ address }) => address), env: {}, ...options });
  t.after(() => client.close());
  return client;
}

test("endpoints of two clusters are refused before anything is sent", async (t) => {
  const nodes = [await mockNode(t, "real"), await mockNode(t, "new")];
  await assert.rejects(clientOf(t, nodes).call(listQueues, {}), { reason: "TWO_CLUSTERS" });
  assert.deepEqual(
    nodes.flatMap(({ calls }) => calls),
    [],
  );
});

test("a client with a region finds a node of that region", async (t) => {
  const near = await mockNode(t, "one");
  const far = await mockNode(t, "one", { listNodes: () => ({ nodes: [listed(far, "us"), listed(near, "eu")] }) });
  await clientOf(t, [far], { region: "eu" }).call(listQueues, {});
  assert.deepEqual([far.calls, near.calls], [["listNodes"], ["listQueues"]]);
});

function listed({ address }, region) {
  return { address, answers: true, labels: { region } };
}

test("a node that falls silent is left for one that serves", async (t) => {
  const never = new Promise(() => {});
  const frozen = await mockNode(t, "one", {
    listQueues: () => never,
    health: () => (frozen.calls.length > 0 ? never : SERVING),
  });
  const other = await mockNode(t, "one");
  // The limit is below that of one try, so only the comparison of the nodes can end the wait.
  await clientOf(t, [frozen, other], { timeoutMs: 9000 }).call(listQueues, {});
  assert.deepEqual([frozen.calls, other.calls], [["listQueues"], ["listQueues"]]);
});

test("a node that answers other calls is not left, although its health checks take long", async (t) => {
  const never = new Promise(() => {});
  let checks = 0;
  let end;
  const compared = new Promise((resolve) => (end = resolve));
  const busy = await mockNode(t, "one", {
    listQueues: () => compared,
    health: () => (busy.calls.length > 0 ? never : SERVING),
  });
  const other = await mockNode(t, "one", { health: () => (++checks > 2 && end(), SERVING) });
  const client = clientOf(t, [busy, other]);
  const state = { isOver: false };
  const slow = client.call(listQueues, {}).finally(() => (state.isOver = true));
  while (!state.isOver) await client.call(pauseQueue, {});
  await slow;
  assert.deepEqual(other.calls, []);
});

test("a worker leaves a node that sends no more signs of life", async (t) => {
  const server = new Server();
  const sessions = [];
  let resolve;
  const again = new Promise((done) => (resolve = done));
  const { input, output } = WorkerService.method.work;
  const registered = { leaseMs: 40_000n, heartbeatIntervalMs: 5000n, aliveIntervalMs: 20n };
  const work = (call) => {
    call.on("error", () => {});
    call.once("data", (bytes) => {
      sessions.push(fromBinary(input, bytes).message.value.session);
      call.write(toBinary(output, create(output, { message: { case: "registered", value: registered } })));
      if (sessions.length > 1) resolve();
    });
  };
  server.register("/quorus.v1.WorkerService/Work", work, Buffer.from, Buffer.from, "bidi");
  const port = await bind(t, server);
  const worker = new Worker({ endpoints: [`127.0.0.1:${port}`], env: {} });
  worker.task("idle", () => {});
  const stop = new AbortController();
  const running = worker.run({ signal: stop.signal });
  await again;
  stop.abort();
  await running;
  assert.deepEqual(sessions.slice(0, 2), [1n, 2n]);
});

test("a call that may have taken effect is repeated only if it is idempotent", async (t) => {
  const lost = () => node.calls.length < 3 && Promise.reject({ code: status.UNAVAILABLE, details: "outcome unknown" });
  const node = await mockNode(t, "one", { pauseQueue: () => lost() || {} });
  const client = clientOf(t, [node]);
  await assert.rejects(client.call(pauseQueue, {}), { name: "UnavailableError", message: /1 try.*outcome unknown/ });
  await client.call(pauseQueue, {}, { idempotent: true });
  assert.equal(node.calls.length, 3);
  const [once, first, second] = node.tries.map((name) => name.split("."));
  assert.deepEqual([once[1], first[1], second], ["0", "0", [first[0], "1"]]);
  assert.notEqual(once[0], first[0]);
});

test("a key is sent without encryption only to a loopback address", async (t) => {
  const node = await mockNode(t, "one");
  // This address leads to the same server, but is no loopback address.
  const client = clientOf(t, [{ address: `0.0.0.0:${node.port}` }], { key: "quorus_ab_cd" });
  await assert.rejects(client.call(listQueues, {}), { name: "ConfigurationError", message: /https:\/\// });
  await clientOf(t, [node], { key: "quorus_ab_cd" }).call(listQueues, {});
  assert.deepEqual(node.calls, ["listQueues"]);
});

test("a hidden value is no result", async (t) => {
  const payload = { data: Buffer.from('"[redacted]"') };
  const run = { status: RunStatus.SUCCEEDED, output: payload, dataHidden: true };
  const journal = { kind: JournalKind.PUBLISH, name: "a" };
  const answer = () => ({ run, events: [{ sequence: 1n, type: EventType.STEP_JOURNALED, journal, payload }] });
  const node = await mockNode(t, "one", { getRun: answer, getRunHistory: answer, watchRun: answer });
  const handle = clientOf(t, [node]).run("a");
  for (const read of [() => handle.result(), () => handle.state("a"), () => handle.follow("a").next()]) {
    await assert.rejects(read, { code: "PERMISSION_DENIED" });
  }
});
