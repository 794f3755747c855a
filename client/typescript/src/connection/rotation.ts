const PAUSE_FIRST_MS = 50;
/** Short enough for several rounds to fit into a lease. */
const PAUSE_MAX_MS = 1000;

/**
 * Decides which node is tried next, and after which pause. The failure of one node says nothing about the others, so
 * only a whole round of failures is followed by a pause. That doubles with each round, and is partly random.
 */
export class Rotation {
  #failures = 0;
  #rounds = 0;

  /** Returns the node after `failed`, and the pause before it is tried. */
  next<T>(nodes: readonly T[], failed: T): [node: T, pauseMs: number] {
    const node = nodes[(nodes.indexOf(failed) + 1) % nodes.length] ?? failed;
    if (++this.#failures < nodes.length) return [node, 0];
    this.#failures = 0;
    const bound = Math.min(PAUSE_FIRST_MS * 2 ** this.#rounds++, PAUSE_MAX_MS);
    return [node, bound * (0.5 + Math.random() / 2)];
  }

  reset(): void {
    this.#failures = 0;
    this.#rounds = 0;
  }
}
