/**
 * Limits how many attempts run at a time. Nodes count slots, too. But they may send more tasks when the worker changes
 * its node, or when a function goes on after its lease has ended. Those tasks wait here, in order.
 */
export class Slots {
  #free: number;
  readonly #waiting = new Set<{ count: number; wake: () => void }>();

  constructor(count: number) {
    this.#free = count;
  }

  tryTake(count: number): boolean {
    if (this.#waiting.size > 0 || count > this.#free) return false;
    this.#free -= count;
    return true;
  }

  /** Waits for the slots. Returns false, and takes none, if the signal is aborted first. */
  take(count: number, signal: AbortSignal): Promise<boolean> {
    if (signal.aborted) return Promise.resolve(false);
    return new Promise((resolve) => {
      const waiter = { count, wake: () => resolve(true) };
      this.#waiting.add(waiter);
      signal.addEventListener("abort", () => {
        if (!this.#waiting.delete(waiter)) return;
        resolve(false);
        this.give(0);
      });
    });
  }

  give(count: number): void {
    this.#free += count;
    for (const waiter of this.#waiting) {
      if (waiter.count > this.#free) return;
      this.#free -= waiter.count;
      this.#waiting.delete(waiter);
      waiter.wake();
    }
  }
}
