// Results of steps in a checkpoint, by the number of their call. Version 0.3.0 wrote this form, and a cluster before
// format 5 still needs it. A step without a result was running, or has thrown.
//
//   {"quorus.steps": [{"name": "reserve", "result": 7}, {"name": "charge"}, {"name": "mail", "result": null}]}
//
// Workers of 0.3.0 read `result`, and know no tags. So a result that has tags is also stored as `tagged`.

import { stringifyJson } from "../json.js";
import type { Entry } from "./entry.js";
import { orderChanged } from "./errors.js";
import { withoutTags } from "./results.js";

const KEY = "quorus.steps";

export class Checkpointed {
  /** True if the checkpoint is a value of the function. */
  readonly isForeign: boolean;
  readonly #steps: { readonly name: string; result?: string | undefined }[] = [];
  /** How many steps earlier attempts have stored. */
  readonly length: number;

  constructor(checkpoint?: unknown) {
    const stored = (checkpoint as { [KEY]?: unknown } | null | undefined)?.[KEY];
    const hasSteps = Array.isArray(stored) && stored.every((step) => typeof step?.name === "string");
    for (const { name, result: plain, tagged: result = plain } of hasSteps ? stored : []) {
      this.#steps.push({ name, result: result === undefined ? undefined : stringifyJson(result) });
    }
    this.isForeign = checkpoint !== undefined && !hasSteps;
    this.length = this.#steps.length;
  }

  /** The name of the stored step that follows this many calls. */
  missedAfter(calls: number): string | undefined {
    return calls < this.length ? this.#steps[calls]?.name : undefined;
  }

  /** Notes a call, and returns its stored result. Throws if another call was stored there. */
  match(number: number, name: string): string | undefined {
    const step = (this.#steps[number - 1] ??= { name });
    if (step.name === name) return step.result;
    throw orderChanged(`step ${number} is \`${name}\`, but an earlier attempt recorded \`${step.name}\` there`);
  }

  /** Adds results, and returns the whole checkpoint. */
  with(entries: readonly Entry[]): string {
    for (const { call, value } of entries) this.#steps[call - 1]!.result = value as string;
    const kept = this.#steps.slice(0, this.#steps.findLastIndex(({ result }) => result !== undefined) + 1);
    const texts = kept.map(({ name, result }) => {
      const plain = result && withoutTags(result);
      const tagged = plain === result ? "" : `,"tagged":${result}`;
      return `{"name":${JSON.stringify(name)}${plain ? `,"result":${plain}` : ""}${tagged}}`;
    });
    return `{"${KEY}":[${texts.join(",")}]}`;
  }
}
