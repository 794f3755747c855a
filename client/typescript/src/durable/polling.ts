// Keeps an attempt while its waits are short, so that a long journal is not replayed after each (docs/design/journal.md).

import { clearTimeout, setTimeout } from "node:timers";
import type { Entry, Waits } from "./entry.js";
import { leftOf } from "./waits.js";

const ENTRIES_MIN = 50;
const POLLING_MS = { min: 100, max: 10_000 };
const PAUSE_MS = { min: 2, max: 100 };

/** What a poller needs of its attempt. */
export interface Polled {
  /** How long the attempt may still be kept. */
  spareMs(): number;
  /** Resolves when the poll is acknowledged. */
  send(offset: number, waits: Waits): Promise<void>;
}

export class Poller {
  readonly #attempt: Polled;
  /** The length of the journal, while it is polled. */
  #offset: number | undefined;
  #answer: readonly Entry[] = [];
  #wake = () => {};

  constructor(attempt: Polled) {
    this.#attempt = attempt;
  }

  /** See `Recorder.poll`. */
  poll(offset: number, list: () => Waits | undefined): Promise<readonly Entry[]> | undefined {
    if (offset < ENTRIES_MIN) return undefined;
    const forMs = Math.min(Math.max(offset, POLLING_MS.min), POLLING_MS.max, this.#attempt.spareMs());
    const waits = forMs > 0 ? list() : undefined;
    if (!waits || (hasOnlyTimes(waits) && firstMs(waits) > forMs)) return undefined;
    return this.#run(offset, list, performance.now() + forMs);
  }

  answered(offset: number, entries: readonly Entry[]): void {
    if (offset !== this.#offset) return;
    this.#answer = entries;
    this.#wake();
  }

  /** The attempt was told to stop. */
  wake(): void {
    this.#wake();
  }

  async #run(offset: number, list: () => Waits | undefined, endMs: number): Promise<readonly Entry[]> {
    [this.#offset, this.#answer] = [offset, []];
    let isRefused = false;
    const goesOn = () => this.#answer.length === 0 && !isRefused && this.#attempt.spareMs() > 0;
    for (let pauseMs = PAUSE_MS.min, waits; goesOn() && performance.now() <= endMs && (waits = list());) {
      const leftMs = firstMs(waits);
      if (leftMs > 0 && hasOnlyTimes(waits)) {
        await this.#pause(Math.min(leftMs, PAUSE_MS.max));
        continue;
      }
      // The suspension gets the same refusal, and fails with its reason.
      const sent = this.#attempt.send(offset, waits).catch(() => void (isRefused = true));
      await new Promise<void>((resolve) => void sent.then((this.#wake = resolve)));
      if (goesOn()) await this.#pause(leftMs > 0 ? Math.min(firstMs(list() ?? waits), pauseMs) : pauseMs);
      pauseMs = Math.min(2 * pauseMs, PAUSE_MS.max);
    }
    this.#offset = undefined;
    return this.#answer;
  }

  async #pause(ms: number): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    await new Promise<void>((resolve) => (timer = setTimeout((this.#wake = resolve), Math.max(ms, 1))));
    clearTimeout(timer);
  }
}

function hasOnlyTimes({ waits, children }: Waits): boolean {
  return children.length === 0 && waits.every(({ wait }) => !wait.signals);
}

function firstMs({ waits }: Waits): number {
  return Math.min(...waits.map(({ wait }) => leftOf(wait, Date.now())));
}
