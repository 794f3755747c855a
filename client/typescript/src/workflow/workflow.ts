import { ConfigurationError, messageOf } from "../errors.js";
import * as api from "../gen/quorus/v1/workflow_pb.js";
import { type Json, parseJson, stringifyJson } from "../json.js";
import type { Schema } from "../schema.js";
import type { Task } from "../worker/task.js";
import { Converter, type Fields, type Mapping } from "./definition.js";
import { type Ref, reference } from "./expression.js";
import { type Evaluated, Scope } from "./scope.js";

/** The metadata and the settings of a workflow, as in the workflow language. */
export interface WorkflowOptions<Input = unknown>
  extends
    Readonly<Omit<api.MetadataJson, "name" | "namespace">>,
    Fields<Omit<api.WorkflowSpecJson, "steps" | "output" | "finally" | "onAttention" | "templates">> {
  /** Gives the input its type. It also becomes the `inputSchema`, with which nodes check each start. */
  readonly input?: Schema<Input, unknown>;
}

/**
 * Builds the same definition that one can write as YAML. The code runs once, when the definition is built: a run
 * executes none of it.
 *
 * @example
 * const shop = new Workflow("shop", { input: Order });
 * const paid = shop.step("pay", charge, shop.input);
 * shop.step("ship", ship, paid.output); // needs `pay`
 */
export class Workflow<Input = unknown, Output = unknown> extends Scope {
  readonly name: string;
  /** The input of the run. */
  readonly input: Ref<Input> = reference("input");
  /** Steps that run at the end of every run, also after a failure or a cancellation. */
  readonly finally = new Scope();
  /** Steps that run when a run begins to need attention. */
  readonly onAttention = new Scope();
  /** Only for the compiler. */
  declare readonly types?: { readonly input: Input; readonly output: Output };
  readonly #metadata: Mapping;
  readonly #spec: Mapping;

  constructor(name: string, options: WorkflowOptions<Input> = {}) {
    super();
    const { input, labels, owner, runbook, description, ...spec } = options;
    const inputSchema = spec.inputSchema ?? (input && jsonSchemaOf(input, `the workflow \`${name}\``));
    this.name = name;
    this.#metadata = new Converter().message(api.MetadataSchema, { name, labels, owner, runbook, description });
    this.#spec = new Converter().message(api.WorkflowSpecSchema, { ...spec, inputSchema });
  }

  /** Sets the output of the run. Returns this workflow, with the type of that output. */
  returns<T>(output: T): Workflow<Input, Evaluated<T>> {
    this.#spec.output = new Converter().template(output);
    return this as Workflow<Input, unknown> as Workflow<Input, Evaluated<T>>;
  }

  /** The definition as data, with the names that YAML has. `quorus apply` and `quorus test` read it as JSON. */
  toDefinition(namespace?: string): Json {
    const stepsOf = ({ steps }: Scope) => (steps.length > 0 ? steps : undefined);
    const lists = { steps: this.steps, finally: stepsOf(this.finally), on_attention: stepsOf(this.onAttention) };
    const templates = templatesOf([this, this.finally, this.onAttention]);
    return definitionOf("Workflow", this.#metadata, namespace, { ...this.#spec, ...lists, templates });
  }
}

/** @internal The workflow through which a function runs alone. */
export function workflowOf(task: Task<never>): Workflow {
  const workflow = new Workflow(task.type, { labels: { function: task.type }, onFailure: task.onFailure });
  return workflow.returns(workflow.step("main", task as Task, workflow.input).output);
}

/** The parameters of a template. Its metadata and `sharedWith` count only if it is applied as a shared template. */
export interface StepTemplateOptions<Input = unknown, Filled = Input>
  extends
    Readonly<Omit<api.MetadataJson, "name" | "namespace">>,
    Fields<Pick<api.TemplateSpecJson, "inputSchema" | "sharedWith">> {
  /** Gives the parameters their type. It also becomes the `inputSchema`, whose defaults are filled in. */
  readonly input?: Schema<Input, Filled>;
}

/**
 * Steps with parameters, which {@link Scope.use} executes. A workflow contains the templates that it uses.
 *
 * @example
 * const greet = new StepTemplate("greet", { input: z.object({ to: z.string() }) });
 * greet.step("mail", mail, { to: greet.input.to });
 * shop.use("thank", greet, { to: shop.input.customer });
 */
export class StepTemplate<Input = unknown, Filled = Input, Output = unknown> extends Scope {
  readonly name: string;
  /** The parameters of a use, with their defaults. */
  readonly input: Ref<Filled> = reference("input");
  /** Only for the compiler. */
  declare readonly types?: { readonly input: Input; readonly output: Output };
  /** @internal */
  readonly spec: Mapping;
  readonly #metadata: Mapping;

  constructor(name: string, options: StepTemplateOptions<Input, Filled> = {}) {
    super(true);
    const { input, labels, owner, runbook, description, ...spec } = options;
    const inputSchema = spec.inputSchema ?? (input && jsonSchemaOf(input, `the template \`${name}\``));
    this.name = name;
    this.#metadata = new Converter().message(api.MetadataSchema, { name, labels, owner, runbook, description });
    this.spec = { ...new Converter().message(api.TemplateSpecSchema, { ...spec, inputSchema }), steps: this.steps };
  }

  /** Sets the output of a use. Returns this template, with the type of that output. */
  returns<T>(output: T): StepTemplate<Input, Filled, Evaluated<T>> {
    this.spec.output = new Converter().template(output);
    return this as StepTemplate<Input, Filled> as StepTemplate<Input, Filled, Evaluated<T>>;
  }

  /** The definition of the kind `Template` as data. `quorus apply` reads it as JSON, and shares it by name. */
  toDefinition(namespace?: string): Json {
    return definitionOf("Template", this.#metadata, namespace, this.spec);
  }
}

/** @internal */
export function definitionOf(kind: string, given: Mapping, namespace: string | undefined, spec: Mapping): Json {
  const metadata = { ...given, namespace: namespace === "default" ? undefined : namespace };
  return parseJson(stringifyJson({ api_version: "quorus/v1", kind, metadata, spec }));
}

/** The field `templates`: those that these steps use, and those that they use in turn. */
function templatesOf(scopes: readonly Scope[]): Mapping | undefined {
  const used = new Set(scopes.flatMap(({ templates }) => [...templates]));
  const specs = new Map<string, Mapping>();
  // The loop also visits what it adds.
  for (const { name, spec, templates } of used) {
    if (specs.has(name)) throw new ConfigurationError(`two different templates have the name \`${name}\``);
    specs.set(name, { ...spec, shared_with: undefined });
    for (const template of templates) used.add(template);
  }
  return specs.size > 0 ? Object.fromEntries(specs) : undefined;
}

function jsonSchemaOf(schema: Schema, owner: string): unknown {
  try {
    const converter = schema["~standard"]?.jsonSchema;
    if (!converter) throw new Error("its library has no support for Standard JSON Schema");
    const { $schema: _, ...converted } = converter.input({ target: "draft-2020-12" });
    return converted;
  } catch (cause) {
    const message = `the input of ${owner} can't be written as JSON Schema: ${messageOf(cause)}`;
    throw new ConfigurationError(`${message}. Write it yourself, as \`inputSchema\``, { cause });
  }
}
