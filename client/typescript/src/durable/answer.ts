/**
 * The promise of a call. It knows whether the function has awaited it, so a step that fails earlier is neither an
 * unhandled rejection nor a failure that the function has caught.
 */
export class Answer extends Promise<unknown> {
  static override readonly [Symbol.species] = Promise;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  /** Called while code takes the promise, for example with `await` or in `Promise.race`. */
  onTaken: (() => void) | undefined;
  #isAwaited = false;
  #onAwaited: (() => void) | undefined;

  constructor() {
    let settlers!: [(value: unknown) => void, (error: unknown) => void];
    super((...given) => (settlers = given));
    [this.resolve, this.reject] = settlers;
    super.then(undefined, () => {});
  }

  override get ["constructor"](): typeof Answer {
    this.onTaken?.();
    return Answer;
  }

  whenAwaited(act: () => void): void {
    if (this.#isAwaited) act();
    else this.#onAwaited = act;
  }

  // oxlint-disable-next-line unicorn/no-thenable
  override then<A = unknown, B = never>(
    onValue?: ((value: unknown) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    if (!this.#isAwaited) {
      this.#isAwaited = true;
      this.#onAwaited?.();
    }
    return super.then(onValue, onError);
  }
}
