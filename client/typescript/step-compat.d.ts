// The types of `ctx.step` in a program that runs with QUORUS_STEP_COMPAT=0.3. To use them, add "quorus-sdk/step-compat"
// to `types` in tsconfig.json. This file is not in src/, because it would change the library's own types.

import type { Serialized } from "./dist/index.js";

declare module "./dist/worker/context.js" {
  interface Calls {
    /** Calls a function, and records its result as JSON. Errors are not recorded. */
    step<Args extends unknown[], Result>(
      name: string,
      call: (...args: Args) => Result,
      ...args: Args
    ): Promise<Serialized<Awaited<Result>>>;
  }
}
