import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Workflow } from "quorus-sdk";

export const library = fileURLToPath(new URL("..", import.meta.url));
export const repository = join(library, "../..");
export const quiet = { debug() {}, info() {}, warn() {}, error() {} };

export const run = promisify(execFile);

export function program(name) {
  return process.env.QUORUS_PROGRAMS ? join(process.env.QUORUS_PROGRAMS, name) : name;
}

export function vectors(name) {
  return JSON.parse(readFileSync(join(repository, `client/conformance/vectors/${name}.json`), "utf8"));
}

export function temporaryFolder() {
  const folder = mkdtempSync(join(tmpdir(), "quorus-sdk-"));
  process.once("exit", () => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

/** Waits until the condition gives a value, and returns that. */
export async function until(condition) {
  const signal = AbortSignal.timeout(60_000);
  for (;;) {
    const value = await condition();
    if (value) return value;
    await sleep(20, undefined, { signal });
  }
}

/** A promise that the test resolves. */
export function gate() {
  let open;
  const opened = new Promise((resolve) => (open = resolve));
  return { open, opened };
}

/** Starts a run whose only step executes this task with the input of the run. */
export async function startTask(client, task, input, options = {}) {
  const workflow = new Workflow(task.type.toLowerCase());
  const retry = { maxAttempts: 3, initialInterval: "10ms" };
  const step = workflow.step("work", task, options.with ?? workflow.input, { retry, ...options.step });
  await client.apply(workflow.returns(step.output));
  return client.start(workflow, input ?? null);
}
