import { createHash, randomUUID } from "node:crypto";
import { fdatasync, openSync, writeSync } from "node:fs";
import { promisify } from "node:util";
import { type Context, stringifyJson } from "quorus-sdk";

/** The file from which a game day learns what the attempts did. */
export class Ledger {
  readonly #file: number | undefined;
  readonly #workerName: () => string | undefined;
  readonly #process = randomUUID();

  constructor(path: string | undefined, workerName: () => string | undefined) {
    this.#file = path === undefined ? undefined : openSync(path, "a");
    this.#workerName = workerName;
  }

  async write(event: "begin" | "effect" | "end", ctx: Context, fields: object = {}): Promise<void> {
    if (this.#file === undefined) return;
    const entry = {
      event,
      namespace: ctx.namespace,
      run_id: ctx.runId,
      run_uid: ctx.runUid,
      step: ctx.stepId,
      attempt: ctx.attempt,
      token: ctx.token,
      worker: `${this.#workerName()}/${this.#process}`,
      time_ms: Date.now(),
      mono_us: process.hrtime.bigint() / 1000n,
      ...fields,
    };
    writeSync(this.#file, `${stringifyJson(entry)}\n`);
    await promisify(fdatasync)(this.#file);
  }
}

export function digest(value: unknown): string {
  return createHash("sha256").update(canonical(value)).digest("hex");
}

function canonical(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(canonical).join(",")}]`;
  if (typeof value !== "object" || value === null) return stringifyJson(value);
  const members = Object.entries(value).toSorted(([a], [b]) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
  return `{${members.map(([name, member]) => `${JSON.stringify(name)}:${canonical(member)}`).join(",")}}`;
}
