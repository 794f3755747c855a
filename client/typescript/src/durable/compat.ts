// The variable that gives `ctx.step` the results and failures of version 0.3.0.

import type { Environment } from "../environment.js";
import { ConfigurationError } from "../errors.js";

/**
 * The variable of the process also counts if the program passes its own `env`, because that program is to stay unchanged.
 *
 * @throws {ConfigurationError} for an unknown value.
 */
export function wantsStepCompat(env: Environment = {}): boolean {
  const value = env.QUORUS_STEP_COMPAT ?? process.env.QUORUS_STEP_COMPAT ?? "";
  if (["", "0.3", "0.3.0"].includes(value)) return value !== "";
  throw new ConfigurationError(`QUORUS_STEP_COMPAT is \`${value}\`, expected \`0.3\` or nothing`);
}
