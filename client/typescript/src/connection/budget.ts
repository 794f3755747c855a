/** A new client has this many tokens, and none has more. */
const TOKENS_MAX = 50;
const PER_SECOND = 10;
const PER_SUCCESS = 0.1;
const PER_SUCCESSFUL_REPEAT = 2;

/**
 * Limits how often a client repeats calls that a busy node has refused, or the refusals alone would keep it busy. A
 * repeat needs a token. Tokens come with time, and with calls that succeed.
 */
export class Budget {
  #tokens = TOKENS_MAX;
  #countedAt = performance.now();

  /** Takes a token. False if there is none. */
  take(): boolean {
    const now = performance.now();
    const tokens = Math.min(TOKENS_MAX, this.#tokens + ((now - this.#countedAt) / 1000) * PER_SECOND);
    this.#tokens = tokens >= 1 ? tokens - 1 : tokens;
    this.#countedAt = now;
    return tokens >= 1;
  }

  succeeded(hadToken: boolean): void {
    this.#tokens = Math.min(TOKENS_MAX, this.#tokens + (hadToken ? PER_SUCCESSFUL_REPEAT : PER_SUCCESS));
  }
}
