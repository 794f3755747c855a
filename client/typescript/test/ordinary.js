// A worker whose task does what ends other programs.

import { execFile, spawn } from "node:child_process";
import { promisify } from "node:util";
import { Worker } from "quorus-sdk";

process.on("SIGUSR2", () => void Promise.reject(new Error("not of a task")));

const worker = new Worker({ queues: ["ordinary"] });
worker.task("ordinary", async (what, ctx) => {
  if (what === "rejection") void Promise.reject(new Error("forgotten"));
  if (what === "callback") await new Promise((resolve) => spawn("./no-such-program").on("exit", resolve));
  if (what === "process" && ctx.attempt === 1) {
    const converting = ctx.step("convert", () => promisify(execFile)("sleep", ["60"]));
    console.log("spawned");
    await converting.catch(() => {});
    return "the conversion has failed";
  }
  return ctx.step("convert", () => "done");
});
await worker.run();
