// The program that the conformance suite drives. `client/conformance/README.md` is its contract.

import { text } from "node:stream/consumers";
import { parseArgs } from "node:util";
import { ApiError, AskFailedError, Client, parseJson, RunFailedError, stringifyJson, Worker } from "quorus-sdk";
import { replay, ReplayError } from "quorus-sdk/testing";
import { durable, type Input, repairable } from "./durable.js";
import { Ledger } from "./ledger.js";
import { chaosWork, scenarioTasks } from "./tasks.js";

const { values: flags, positionals } = parseArgs({
  allowPositionals: true,
  options: { queue: { type: "string" }, concurrency: { type: "string" }, ledger: { type: "string" } },
});
const [command, first = "", second = "", third, fourth] = positionals;
const stdin = async () => parseJson(await text(process.stdin));

async function work(): Promise<void> {
  const ledger = new Ledger(flags.ledger, () => worker.name);
  const worker: Worker = new Worker({
    queues: [flags.queue ?? "chaos"],
    concurrency: Number(flags.concurrency ?? 16),
    tasks: [...scenarioTasks, durable, repairable, chaosWork(ledger)],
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

async function replayed(): Promise<unknown> {
  try {
    await replay(durable, { client: new Client(), runId: first, step: "main" });
    return { fits: true };
  } catch (error) {
    if (!(error instanceof ReplayError)) throw error;
    return { fits: false, message: error.message };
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
      await new Client().start(first, await stdin(), { runId: second, requestId: third });
      break;
    case "start-function": {
      const started = second ? { ...durable, timeout: `${second}ms` } : durable;
      await new Client().start(started, (await stdin()) as Input, { runId: first });
      break;
    }
    case "signal-with-start": {
      const { input, value } = (await stdin()) as { input: unknown; value: unknown };
      await new Client().signalWithStart(first, input, { runId: second, name: third ?? "", value, signalId: fourth });
      break;
    }
    case "ask":
      console.log(stringifyJson({ reply: await new Client().run(first).ask(second, await stdin(), { id: third }) }));
      break;
    case "replay":
      console.log(stringifyJson(await replayed()));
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
      console.error("usage: program COMMAND, as in client/conformance/README.md");
      process.exitCode = 2;
  }
} catch (error) {
  if (!(error instanceof ApiError || error instanceof AskFailedError)) throw error;
  console.error(error.message);
  console.log(stringifyJson({ error: error instanceof ApiError ? error.reason : error.message }));
  process.exitCode = 1;
}
