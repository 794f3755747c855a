// The results of `ctx.step`. They are the checkpoint of the attempt, in a form that all libraries share:
//
//   {"quorus.steps": [{"name": "reserve", "result": 7}, {"name": "charge"}, {"name": "mail", "result": null}]}
//
// A step gets its position when it is called, so steps may run concurrently. One without a result is running, or has thrown.

import { AsyncLocalStorage } from "node:async_hooks";
import { messageOf } from "../errors.js";
import { type Json, parseJson, stringifyJson } from "../json.js";
import type { Mask } from "../secrets/mask.js";
import { CancelledError, TaskError } from "./errors.js";

const KEY = "quorus.steps";

interface Entry {
  readonly name: string;
  /** As JSON, so that the caller can't change what is recorded. */
  result?: string | undefined;
}

/** What a journal needs of its attempt. */
export interface Recorder {
  readonly mask: Mask;
  store(json: string): Promise<void>;
  throwIfCancelled(): void;
  log(line: string): void;
}

const running = new AsyncLocalStorage<{ journal: Journal; name: string; isOver: boolean }>();

export class Journal {
  readonly #recorder: Recorder;
  readonly #entries: Entry[];
  /** How many entries earlier attempts have recorded. */
  readonly #recorded: number;
  readonly #recordings = new Set<Promise<Json>>();
  #position = 0;
  #isClosed = false;
  #hasOwnCheckpoint: boolean;
  #mistake: TaskError | undefined;

  constructor(recorder: Recorder, lastCheckpoint: unknown) {
    const entries = entriesOf(lastCheckpoint);
    this.#recorder = recorder;
    this.#entries = entries ?? [];
    this.#recorded = this.#entries.length;
    this.#hasOwnCheckpoint = lastCheckpoint !== undefined && !entries;
  }

  /** A misuse of steps. The attempt fails with it even if the function catches it. */
  get mistake(): TaskError | undefined {
    return this.#mistake;
  }

  async step(name: string, call: () => unknown): Promise<Json> {
    const entry = this.#enter(name);
    if (entry.result !== undefined) return parseJson(entry.result);
    this.#recorder.throwIfCancelled();
    if (this.#isClosed) throw new CancelledError({ message: "the function of the task has ended" });
    const recording = this.#record(entry, call);
    this.#recordings.add(recording);
    return recording.finally(() => this.#recordings.delete(recording));
  }

  /** Begins no more steps, and waits for those that run. Otherwise the next attempt would call them beside this one. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.allSettled(this.#recordings);
  }

  /** Must be called before the function stores a checkpoint of its own. */
  noteOwnCheckpoint(): void {
    if (this.#entries.length > 0) this.#fail("InvalidStep", MIXED);
    this.#hasOwnCheckpoint = true;
  }

  /** Must be called when the function has returned. */
  checkAllReached(): void {
    const missed = this.#position < this.#recorded && this.#entries[this.#position];
    if (!missed) return;
    const what = `the function returned before step ${this.#position + 1}, but an earlier attempt recorded`;
    this.#fail("StepOrderChanged", `${what} \`${missed.name}\` there; ${SAME_ORDER}`);
  }

  async #record(entry: Entry, call: () => unknown): Promise<Json> {
    const recorder = this.#recorder;
    const scope = { journal: this, name: entry.name, isOver: false };
    let value: unknown;
    try {
      value = await running.run(scope, call);
    } finally {
      scope.isOver = true;
    }
    const json = resultAsJson(entry.name, value);
    const result = (entry.result = recorder.mask.json(json));
    if (result !== json) recorder.log(`the result of the step \`${entry.name}\` has a secret, which is masked`);
    try {
      await recorder.store(this.#toJson());
    } catch (error) {
      entry.result = undefined;
      throw error;
    }
    return parseJson(result);
  }

  #enter(givenName: string): Entry {
    if (this.#mistake) throw this.#mistake;
    if (typeof givenName !== "string" || givenName === "") this.#fail("InvalidStep", "a step needs a name");
    const name = this.#recorder.mask.text(givenName);
    const outer = running.getStore();
    if (outer?.journal === this && !outer.isOver) {
      this.#fail("InvalidStep", `the step \`${name}\` is inside of \`${outer.name}\`, which a later attempt may skip`);
    }
    if (this.#hasOwnCheckpoint) this.#fail("InvalidStep", MIXED);
    const entry = (this.#entries[this.#position++] ??= { name });
    if (entry.name !== name) {
      const what = `step ${this.#position} is \`${name}\`, but an earlier attempt recorded \`${entry.name}\` there`;
      this.#fail("StepOrderChanged", `${what}; ${SAME_ORDER}`);
    }
    return entry;
  }

  #fail(type: string, message: string): never {
    throw (this.#mistake ??= new TaskError(type, message, { retryable: false }));
  }

  #toJson(): string {
    const kept = this.#entries.slice(0, this.#entries.findLastIndex(({ result }) => result !== undefined) + 1);
    const texts = kept.map(
      ({ name, result }) => `{"name":${JSON.stringify(name)}${result ? `,"result":${result}` : ""}}`,
    );
    return `{"${KEY}":[${texts.join(",")}]}`;
  }
}

const SAME_ORDER =
  "all attempts must call the same steps in the same order. Run the earlier code again, or start a new run";
const MIXED = "a task can't use both ctx.step and ctx.checkpoint, because the results of its steps are its checkpoint";

function entriesOf(checkpoint: unknown): Entry[] | undefined {
  const stored = (checkpoint as { [KEY]?: unknown } | null | undefined)?.[KEY];
  if (!Array.isArray(stored) || !stored.every((entry) => typeof entry?.name === "string")) return undefined;
  return stored.map(({ name, result }) => ({ name, result: result === undefined ? undefined : stringifyJson(result) }));
}

function resultAsJson(name: string, value: unknown): string {
  try {
    return stringifyJson(value);
  } catch (error) {
    const message = `the result of the step \`${name}\`: ${messageOf(error)}`;
    throw new TaskError("InvalidOutput", message, { retryable: false, cause: error });
  }
}
