import { ConfigurationError } from "../errors.js";
import type { Schema } from "../schema.js";
import type { Context } from "./context.js";

/** The function of a task. Its result is the output of the step. */
export type Handler<Input, Output> = (input: Input, ctx: Context) => Output | Promise<Output>;

/** Options of a task. */
export interface TaskOptions {
  /** The queue of the steps that a `Workflow` makes of this task. A worker without `queues` takes tasks from it. */
  queue?: string;
}

/** A type of tasks with its function. `Input` is what a step must pass to it. */
export interface Task<Input = unknown, Output = unknown> extends Readonly<TaskOptions> {
  readonly type: string;
  /** Validates the input before the function is called. */
  readonly input?: Schema;
  readonly handler: Handler<never, Output>;
  /** Only for the compiler. */
  readonly accepts?: (input: Input) => void;
}

/** The ways to define a task. */
export interface TaskDefiner {
  /** With a schema, an input that does not fit fails the step with `InvalidInput`, and the function is not called. */
  <Input, Valid, Output>(
    type: string,
    options: TaskOptions & { input: Schema<Input, Valid> },
    handler: Handler<Valid, Output>,
  ): Task<Input, Output>;
  <Input, Output>(
    type: string,
    options: TaskOptions & { input?: undefined },
    handler: Handler<Input, Output>,
  ): Task<Input, Output>;
  /** Nothing checks that the input has the declared type. */
  <Input, Output>(type: string, handler: Handler<Input, Output>): Task<Input, Output>;
}

/**
 * Defines a task, for the `tasks` of a worker and for the steps of a workflow.
 *
 * @example
 * const charge = task("charge", { input: Order }, (order, ctx) => bank.charge(order, ctx.idempotencyKey));
 */
export const task: TaskDefiner = <Output>(
  type: string,
  ...rest: [Handler<never, Output>] | [TaskOptions & { input?: Schema | undefined }, Handler<never, Output>]
): Task<unknown, Output> => {
  const [options, handler] = rest.length === 1 ? [{}, rest[0]] : rest;
  if (typeof type !== "string" || type === "" || typeof handler !== "function") {
    throw new ConfigurationError("a task needs a type and a function: task(type, function)");
  }
  if (options.input && typeof options.input["~standard"]?.validate !== "function") {
    throw new ConfigurationError(`the input of the task \`${type}\` must be a Standard Schema, such as one of Zod`);
  }
  return { type, queue: options.queue, input: options.input, handler };
};
