import type { Interest } from "./races.js";

let isInThen = false;

/** The promise of a call, or one that `then` has made of the promise of a wait. It tells `interest` who takes it. */
class Followed extends Promise<unknown> {
  static override readonly [Symbol.species] = Promise;
  /** Only of waits. */
  declare interest: Interest | undefined;

  /** Read while code takes the promise, for example with `await` or in `Promise.race`. */
  override get ["constructor"](): typeof Followed {
    if (!isInThen) this.interest?.noteTaker();
    return Followed;
  }

  // oxlint-disable-next-line unicorn/no-thenable
  override then<A = unknown, B = never>(
    onValue?: ((value: unknown) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    isInThen = true;
    const derived = super.then(onValue, onError);
    isInThen = false;
    if (!this.interest) return derived;
    return Object.defineProperty(Object.setPrototypeOf(derived, Followed.prototype), "interest", {
      value: this.interest.derive(),
    });
  }
}

/**
 * The promise of a call. It knows whether the function has awaited it, so a step that fails earlier is neither an
 * unhandled rejection nor a failure that the function has caught.
 */
export class Answer extends Followed {
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  #isAwaited = false;
  #onAwaited: (() => void) | undefined;

  static {
    // It would hide the getter.
    Reflect.deleteProperty(this.prototype, "constructor");
  }

  constructor() {
    let settlers!: [(value: unknown) => void, (error: unknown) => void];
    super((...given) => (settlers = given));
    [this.resolve, this.reject] = settlers;
    super.then(undefined, () => {});
  }

  get isAwaited(): boolean {
    return this.#isAwaited;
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
