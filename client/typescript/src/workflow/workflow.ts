import { ConfigurationError, messageOf } from "../errors.js";
import * as api from "../gen/quorus/v1/workflow_pb.js";
import { type Json, parseJson, stringifyJson } from "../json.js";
import type { Schema } from "../schema.js";
import { Converter, type Fields, type Mapping } from "./definition.js";
import { type Ref, reference } from "./expression.js";
import { type Evaluated, Scope } from "./scope.js";

/** The metadata and the settings of a workflow, as in the workflow language. */
export interface WorkflowOptions<Input = unknown>
  extends
    Readonly<Omit<api.MetadataJson, "name" | "namespace">>,
    Fields<Omit<api.WorkflowSpecJson, "steps" | "output" | "finally" | "onAttention">> {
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
    const inputSchema = spec.inputSchema ?? (input && jsonSchemaOf(input, name));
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
    const metadata = { ...this.#metadata, namespace: namespace === "default" ? undefined : namespace };
    const lists = { steps: this.steps, finally: stepsOf(this.finally), on_attention: stepsOf(this.onAttention) };
    const spec = { ...this.#spec, ...lists };
    return parseJson(stringifyJson({ api_version: "quorus/v1", kind: "Workflow", metadata, spec }));
  }
}

function jsonSchemaOf(schema: Schema, name: string): unknown {
  try {
    const converter = schema["~standard"]?.jsonSchema;
    if (!converter) throw new Error("its library has no support for Standard JSON Schema");
    const { $schema: _, ...converted } = converter.input({ target: "draft-2020-12" });
    return converted;
  } catch (cause) {
    const message = `the input of the workflow \`${name}\` can't be written as JSON Schema: ${messageOf(cause)}`;
    throw new ConfigurationError(`${message}. Write it yourself, as \`inputSchema\``, { cause });
  }
}
