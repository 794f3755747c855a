// The program that the conformance suite drives. `client/conformance/README.md` is its contract.

import { text } from "node:stream/consumers";
import { parseArgs } from "node:util";
import { ApiError, Client, parseJson, RunFailedError, stringifyJson, Worker } from "quorus-sdk";
import { Ledger } from "./ledger.js";
import { chaosWork, scenarioTasks } from "./tasks.js";

const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: { queue: { type: "string" }, concurrency: { type: "string" }, ledger: { type: "string" } },
});
const [command, first = "", runId, requestId] = positionals;

async function work(): Promise<void> {
  const ledger = new Ledger(flags.ledger, () => worker.name);
  const worker: Worker = new Worker({
    queues: [flags.queue ?? "chaos"],
    concurrency: Number(flags.concurrency ?? 16),
    tasks: [...scenarioTasks, chaosWork(ledger)],
  });
  await worker.run();
}

async function result(): Promise<unknown> {
  try {
    return { status: "succeeded", output: await new Client().run(first).result() };
  } catch (error) {
    if (!(error instanceof RunFailedError)) throw error;
    const { status, failure } = error.run;
    return status === "failed" ? { status, type: failure?.type, message: failure?.message } : { status };
  }
}

try {
  switch (command) {
    case "worker":
      await work();
      break;
    case "apply":
      await new Client().apply(await text(process.stdin));
      break;
    case "start":
      await new Client().start(first, parseJson(await text(process.stdin)), { runId, requestId });
      break;
    case "result":
      console.log(stringifyJson(await result()));
      break;
    case "watch":
      for await (const { sequence } of new Client().run(first).watch()) console.log(String(sequence));
      break;
    case "cancel":
      await new Client().run(first).cancel();
      break;
    default:
      console.error("usage: program worker | apply | start | result | watch | cancel");
      process.exitCode = 2;
  }
} catch (error) {
  if (!(error instanceof ApiError)) throw error;
  console.error(error.message);
  console.log(stringifyJson({ error: error.reason }));
  process.exitCode = 1;
}
