import { ConfigurationError } from "../errors.js";
import type { Schema } from "../schema.js";
import type { TaskStepOptions } from "../workflow/scope.js";
import type { Workflow } from "../workflow/workflow.js";
import type { Context } from "./context.js";

/** The function of a task. Its result is the output of the step. */
export type Handler<Input, Output> = (input: Input, ctx: Context) => Output | Promise<Output>;

/** Undoes a step of a durable function. It gets the result of the step, and the input of the task. */
export type Undo = (result: never, input: never, ctx: Context) => unknown;

/** A workflow that a durable function starts, its name, or a task that runs alone. */
export type Child = string | Pick<Workflow, "name" | "toDefinition"> | Task<never>;

/** Options of a task. `retry` and the timeouts are defaults for the steps that are made of it. */
export interface TaskOptions extends Pick<TaskStepOptions, "retry" | "timeout" | "attemptTimeout"> {
  /** The queue of the steps that a `Workflow` makes of this task. A worker without `queues` takes tasks from it. */
  queue?: string;
  /** The functions that its steps name as their `undo`. The journal has their names, so give a mapping if a bundler changes these. */
  undo?: readonly Undo[] | Readonly<Record<string, Undo>>;
  /** What it may start with `ctx.child`. */
  children?: readonly Child[];
  /**
   * A mistake of the code blocks the function until other code is there, and each step has its own attempts. A step in
   * doubt is undone, too: its undo then gets `undefined`.
   */
  repairable?: boolean;
  /** After a cancellation, the function gets a `CancelledError`, and may still execute steps. */
  tidyUp?: boolean;
  /** If the function runs alone: `hold` undoes nothing after a failure, and waits for a person. */
  onFailure?: "compensate" | "hold";
}

/** A type of tasks with its function. `Input` is what a step must pass to it. */
export interface Task<Input = unknown, Output = unknown> extends Readonly<TaskOptions> {
  readonly undo?: Readonly<Record<string, Undo>>;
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

const defined = new WeakSet<object>();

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
  const { queue, input, retry, timeout, attemptTimeout, children } = options as TaskOptions & { input?: Schema };
  const { repairable, tidyUp, onFailure } = options as TaskOptions;
  const rules = { retry, timeout, attemptTimeout, repairable, tidyUp, onFailure };
  const made = { type, queue, input, ...rules, children, undo: undoOf(type, options.undo), handler };
  defined.add(made);
  return made;
};

/** @internal True for a copy in which a caller may have changed options: `{ ...book, timeout: "2s" }`. */
export function isCopy(given: Task<never>): boolean {
  return !defined.has(given);
}

/** @internal */
export function isTask(value: object): value is Task<never> {
  return "handler" in value;
}

/** @internal The name of its workflow. */
export function nameOfChild(child: Child): string {
  return typeof child === "string" ? child : isTask(child) ? child.type : child.name;
}

function undoOf(type: string, given: TaskOptions["undo"] = []): Task["undo"] {
  const named = Array.isArray(given) ? given.map((undo: Undo) => [undo?.name, undo] as const) : Object.entries(given);
  const undo = Object.fromEntries(named);
  if (named.some(([name, one]) => !name || typeof one !== "function" || undo[name] !== one)) {
    const remedy = "must be functions with different names, or a mapping from names to functions";
    throw new ConfigurationError(`\`undo\` of the task \`${type}\` ${remedy}`);
  }
  return named.length > 0 ? undo : undefined;
}
