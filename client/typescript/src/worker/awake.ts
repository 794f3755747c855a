/** How often the lease thread runs at least, so that it can tell a pause from a quiet time. */
export const AWAKE_EVERY_MS = 1000;
/** A shorter time without running never counts as a pause. */
export const PAUSE_MIN_MS = 2000;

/**
 * When the lease thread has last checked its deadlines, for both threads. After a pause of the process, the main thread
 * may run first, and must not begin an attempt whose lease has ended meanwhile.
 */
export class Awake {
  readonly memory: SharedArrayBuffer;
  readonly #atNs: BigInt64Array;

  constructor(memory = new SharedArrayBuffer(BigInt64Array.BYTES_PER_ELEMENT)) {
    this.memory = memory;
    this.#atNs = new BigInt64Array(memory);
  }

  /** True if the lease thread has not caught up with a pause yet. */
  get isBehind(): boolean {
    return Number(process.hrtime.bigint() - Atomics.load(this.#atNs, 0)) > PAUSE_MIN_MS * 1e6;
  }

  /** `atNs` is a time of `process.hrtime`. All that was due by then is posted to the main thread. */
  caughtUp(atNs: bigint): void {
    Atomics.store(this.#atNs, 0, atNs);
  }
}
