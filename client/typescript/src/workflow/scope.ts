import { ConfigurationError } from "../errors.js";
import * as api from "../gen/quorus/v1/workflow_pb.js";
import { type Serialized, stringifyJson } from "../json.js";
import { type Child, nameOfChild, type Task } from "../worker/task.js";
import { Converter, type Fields, type Mapping } from "./definition.js";
import { type Expression, type Ref, reference, type Template } from "./expression.js";
import type { StepTemplate } from "./workflow.js";

type Kind = Exclude<api.Step["kind"]["case"], undefined>;

/** All fields of a step but its id, as in the workflow language. */
export type StepFields = Fields<Omit<api.StepJson, "id">>;
/** The fields that steps of all kinds share. */
export type StepOptions = Fields<Omit<api.StepJson, "id" | "with" | Kind>>;
/** Options of a step that executes a task: also its queue, priority, selectors, pools and slots. */
export type TaskStepOptions = StepOptions & Fields<Omit<api.TaskStepJson, "type">>;
/** Options of {@link Scope.group}. */
export type GroupOptions = StepOptions & Fields<Omit<api.GroupStepJson, "steps" | "output">>;
/** Options of {@link Scope.forEach}. */
export type ForEachOptions = StepOptions & Fields<Omit<api.ForEachStepJson, "in" | "steps" | "collect">>;
/** Options of {@link Scope.repeat}. */
export type RepeatOptions = StepOptions & Fields<Pick<api.RepeatStepJson, "interval">> & { maxIterations: number };
/** Options of {@link Scope.use}: also the `defaults` for the steps of the template. */
export type UseOptions = StepOptions & Fields<Omit<api.UseStepJson, "name">>;

/** A step of a workflow. A step that reads one of these expressions needs this step. */
export interface Step<Output = unknown> {
  readonly id: string;
  readonly output: Ref<Output>;
  readonly status: Ref<string>;
  readonly error: Ref<{ type: string; message: string } | null>;
}

/** The value that a template has in a run. */
// prettier-ignore
export type Evaluated<T> =
  T extends Expression<infer Value> ? Value :
  T extends void ? null :
  T extends { toJSON(): infer Converted } ? Converted :
  T extends object ? { [K in keyof T]: Evaluated<T[K]> } :
  T;

type TaskArguments<Input> = unknown extends Input
  ? [input?: unknown, options?: TaskStepOptions]
  : [input: Template<Input>, options?: TaskStepOptions];

type UseArguments<Input> = {} extends Input
  ? [input?: Template<Input>, options?: UseOptions]
  : [input: Template<Input>, options?: UseOptions];

type GroupOutput<Output, Race> = [Output, Race] extends [void, true]
  ? { winner: string; output: unknown }
  : Evaluated<Output>;

type RepeatOutput<Output, Carried> = [Output] extends [never]
  ? { iterations: number; carried: Evaluated<Carried> }
  : Evaluated<Output>;

/** A list of steps: those of a workflow, or those in a container. Steps without needs between them run side by side. */
export class Scope {
  /** @internal */
  readonly steps: Mapping[] = [];
  /** @internal The templates that these steps use, also in containers. */
  readonly templates = new Set<StepTemplate>();
  /** @internal What the functions of these steps may start, also in containers. */
  readonly children = new Set<Child>();
  readonly #inTemplate: boolean;
  readonly #own = new Map<object, string>();
  /** Steps outside of this scope that its steps read. The container needs them. */
  readonly #outside = new Set<object>();

  /** @internal */
  constructor(inTemplate = false) {
    this.#inTemplate = inTemplate;
  }

  /** Adds a step that executes a task. */
  step<Input, Output>(
    id: string,
    task: Task<Input, Output>,
    ...rest: TaskArguments<NoInfer<Input>>
  ): Step<Serialized<Awaited<Output>>>;
  /** Adds a step that executes a task of this type, for example one of a worker in another language. */
  step<Output = unknown>(id: string, type: string, input?: unknown, options?: TaskStepOptions): Step<Output>;
  /** Adds a step of any kind: `step("pause", { wait: { for: "1m" } })`. */
  step<Output = unknown>(id: string, fields: StepFields & { readonly handler?: never }): Step<Output>;
  step(id: string, what: Task<never> | string | StepFields, input?: unknown, options: TaskStepOptions = {}): Step {
    if (typeof what === "function") {
      throw new ConfigurationError(
        `the step \`${id}\` needs a task, not a function: wrap it with task(type, function)`,
      );
    }
    if (typeof what !== "string" && !("handler" in what)) return this.#add(id, what);
    if (typeof what === "string") return this.#add(id, { ...nest("task", { type: what }, options), with: input });
    const { type, retry, timeout, attemptTimeout, children = [], undo } = what;
    const queue = options.pools ? undefined : (options.queue ?? what.queue);
    const task = { type, queue, children: children.length > 0 ? children.map(nameOfChild) : undefined };
    const where = { queue, pools: options.pools, selectors: options.selectors };
    const compensate = undo && { task: { type: `${type}.undo`, ...where }, with: inputOfUndo(input) };
    for (const child of children) this.children.add(child);
    return this.#add(id, { retry, timeout, attemptTimeout, compensate, ...nest("task", task, options), with: input });
  }

  /** Adds a step that executes the steps of a template, with these parameters. The workflow contains the template. */
  use<Input, Filled, Output>(
    id: string,
    template: StepTemplate<Input, Filled, Output>,
    ...rest: UseArguments<NoInfer<Input>>
  ): Step<Output>;
  /** Adds a step that executes the shared template with this name, such as `quorus/slack`. */
  use<Output = unknown>(id: string, name: string, input?: unknown, options?: UseOptions): Step<Output>;
  use(id: string, template: StepTemplate | string, input?: unknown, options: UseOptions = {}): Step {
    const name = typeof template === "string" ? template : template.name;
    const step = this.#add(id, { ...nest("use", { name }, options), with: input });
    if (typeof template !== "string") this.templates.add(template);
    if (typeof template !== "string") for (const child of template.children) this.children.add(child);
    return step;
  }

  /**
   * Adds steps that succeed, fail and are retried together. What `build` returns is the output of the group. With
   * `race`, the first step that succeeds wins.
   */
  group<Output, Race extends boolean = false>(
    id: string,
    build: (scope: Scope) => Output,
    options: GroupOptions & { readonly race?: Race } = {},
  ): Step<GroupOutput<Output, Race>> {
    const inner = new Scope(this.#inTemplate);
    return this.#add(id, nest("group", { output: build(inner) }, options), ["group", inner]);
  }

  /** Adds steps that run for each item of a list. What `build` returns is collected in `output.items`. */
  forEach<Item, Collected>(
    id: string,
    items: Expression<readonly Item[]> | readonly Item[] | Ref,
    build: (scope: Scope, item: Ref<Item>, index: Ref<number>) => Collected,
    options: ForEachOptions = {},
  ): Step<{ total: number; succeeded: number; failed: number; items: (Evaluated<Collected> | null)[] }> {
    const inner = new Scope(this.#inTemplate);
    const collect = build(inner, reference("item"), reference("index"));
    return this.#add(id, nest("forEach", { in: items, collect }, options), ["for_each", inner]);
  }

  /**
   * Adds steps that run again and again, until the condition that `build` returns is true. `carried` is the option
   * `initial` at first, and `next` after each iteration.
   */
  repeat<Output = never, Carried = unknown>(
    id: string,
    build: (
      scope: Scope,
      index: Ref<number>,
      carried: Ref<Evaluated<Carried>>,
    ) => { until: Expression | string; output?: Output; next?: NoInfer<Template<Evaluated<Carried>>> },
    options: RepeatOptions & { readonly initial?: Carried },
  ): Step<RepeatOutput<Output, Carried>> {
    const inner = new Scope(this.#inTemplate);
    const built = build(inner, reference("index"), reference("carried"));
    return this.#add(id, nest("repeat", built, options), ["repeat", inner]);
  }

  #add<Output>(id: string, fields: object, [kind, inner]: [string?, Scope?] = []): Step<Output> {
    const converter = new Converter(this.#inTemplate);
    const definition = converter.message(api.StepSchema, { id, ...fields });
    if (kind && inner) {
      (definition[kind] as Mapping).steps = inner.steps;
      for (const read of inner.#outside) converter.reads.add(read);
      for (const child of inner.children) this.children.add(child);
      for (const template of inner.templates) this.templates.add(template);
    }
    const needs = [...((definition.needs ?? []) as (string | { step: string })[])];
    for (const read of converter.reads) {
      const needed = this.#own.get(read);
      if (needed === undefined) this.#outside.add(read);
      else if (!needs.some((need) => (typeof need === "string" ? need : need.step) === needed)) needs.push(needed);
    }
    if (needs.length > 0) definition.needs = needs;
    this.steps.push(definition);

    this.#own.set(definition, id);
    const member = <T>(name: string) => reference<T>(`steps.${id}.${name}`, [definition]);
    return { id, output: member("output"), status: member("status"), error: member("error") };
  }
}

/**
 * Nodes refuse `self.with` if it has a secret. The compensation then needs the expressions of the step itself.
 * In a template, `input` may have a secret, too. But `now` and `carried` change after the step.
 */
function inputOfUndo(input: unknown): unknown {
  const json = stringifyJson(new Converter().template(input));
  const reads = (root: string) => new RegExp(`\\$\\{.*(?<![\\w.])${root}\\b`).test(json);
  return reads("secrets") || (reads("input") && !reads("(now|carried)")) ? input : reference("self.with");
}

/** Moves the options that belong to the kind of a step into the mapping of that kind. */
function nest(kind: Kind, given: object, options: object): Mapping {
  const names = new Set(api.StepSchema.field[kind].message?.fields.map(({ jsonName }) => jsonName));
  const entries = Object.entries(options).filter(([, value]) => value !== undefined);
  const part = (isInner: boolean) => Object.fromEntries(entries.filter(([name]) => names.has(name) === isInner));
  return { [kind]: { ...given, ...part(true) }, ...part(false) };
}
