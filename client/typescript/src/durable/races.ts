// Finds the waits that have lost a `Promise.race` or `any`. JavaScript can't cancel a promise, so such a wait would stay
// open, and would take a signal that nothing reads.

import { callSites, running, whenCombinedSettles } from "./branches.js";

const FRAMES_MAX = 8;

/** Who waits for the promise of a wait, or for one that `then` has made of it. */
export class Interest {
  /** Gets the stretch of code in which this promise enters a race. */
  onRace: ((stretch: number) => void) | undefined;
  /** Called when `isLost` has changed. It may run in a hook of promises, so it must not make any. */
  onChange: ((isLost: boolean) => void) | undefined;
  /** Each `await`, race and handler calls `then` once. */
  #takers = 0;
  /** Races that are decided, and derived promises that are lost. */
  #gone = 0;

  /** True if only races that are decided have taken the promise. The next taker makes it false again. */
  get isLost(): boolean {
    return this.#gone > 0 && this.#gone >= this.#takers;
  }

  /** For the promise that `then` returns. */
  derive(): Interest {
    this.#change(1, 0);
    const derived = new Interest();
    derived.onChange = (isLost) => this.#change(0, isLost ? 1 : -1);
    return derived;
  }

  /** Code is about to call `then`. */
  noteTaker(): void {
    if (!callSites(FRAMES_MAX).some(isRace)) return;
    this.onRace?.(running().stretch);
    whenCombinedSettles(() => this.#change(0, 1));
  }

  #change(takers: number, gone: number): void {
    const wasLost = this.isLost;
    this.#takers += takers;
    this.#gone += gone;
    if (this.isLost !== wasLost) this.onChange?.(this.isLost);
  }
}

function isRace(site: NodeJS.CallSite): boolean {
  return !site.getFileName() && site.getPromiseIndex() === null && /^(race|any)$/.test(site.getFunctionName() ?? "");
}
