// Results of steps that an open run may have in its checkpoint, by the number of their call. They are only read.
// A step without a result was running, or has thrown. A result with tags is in `tagged`.
//
//   {"quorus.steps": [{"name": "reserve", "result": 7}, {"name": "charge"}, {"name": "mail", "result": null}]}

import { stringifyJson } from "../json.js";
import { cut } from "../worker/text.js";
import { NAME_BYTES_MAX } from "./entry.js";
import { orderChanged } from "./errors.js";

const KEY = "quorus.steps";

export class Checkpointed {
  /** True if the checkpoint is a value of the function. */
  readonly isForeign: boolean;
  readonly #steps: { readonly name: string; readonly result: string | undefined }[] = [];

  constructor(checkpoint?: unknown) {
    const stored = (checkpoint as { [KEY]?: unknown } | null | undefined)?.[KEY];
    const hasSteps = Array.isArray(stored) && stored.every((step) => typeof step?.name === "string");
    for (const { name, result: plain, tagged: result = plain } of hasSteps ? stored : []) {
      const json = result === undefined ? undefined : stringifyJson(result);
      this.#steps.push({ name: cut(name, NAME_BYTES_MAX), result: json });
    }
    this.isForeign = checkpoint !== undefined && !hasSteps;
  }

  get length(): number {
    return this.#steps.length;
  }

  /** The name of the stored step that follows this many calls. */
  missedAfter(calls: number): string | undefined {
    return this.#steps[calls]?.name;
  }

  /** Returns the stored result of a call. Throws if another call was stored there. */
  match(number: number, name: string): string | undefined {
    const step = this.#steps[number - 1];
    if (!step || step.name === name) return step?.result;
    throw orderChanged(`step ${number} is \`${name}\`, but an earlier attempt recorded \`${step.name}\` there`);
  }
}
