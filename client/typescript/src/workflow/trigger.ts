import { type DescField, type DescMessage, fromJson, type JsonObject, type JsonValue } from "@bufbuild/protobuf";
import { millisecondsOf } from "../durable/time.js";
import { ConfigurationError, messageOf } from "../errors.js";
import * as api from "../gen/quorus/v1/trigger_pb.js";
import { JsonValueSchema, type MetadataJson, MetadataSchema, TemplateSchema } from "../gen/quorus/v1/workflow_pb.js";
import { type Json, stringifyJson } from "../json.js";
import { Converter, type Fields, type Mapping } from "./definition.js";
import type { Expression } from "./expression.js";
import { definitionOf, type Workflow } from "./workflow.js";

type Named = Pick<Workflow, "name" | "toDefinition"> | string;

/** The run that an event starts. */
interface EventRun extends Fields<Pick<api.EventRunJson, "input" | "onConflict" | "onReuse">> {
  readonly workflow: Named;
  readonly workflowVersion?: number;
  readonly runId?: string | Expression;
  readonly labels?: Readonly<Record<string, string | Expression>>;
}

/** The metadata and the `spec` of a trigger, in camel case. Posted events need `auth`. */
export interface TriggerOptions
  extends
    Readonly<Omit<MetadataJson, "name" | "namespace">>,
    Fields<Pick<api.TriggerSpecJson, "format" | "per" | "auth">> {
  /** The events are the ends of runs. */
  readonly after?: {
    readonly workflows: readonly Named[];
    readonly status?: readonly ("succeeded" | "failed" | "cancelled" | "terminated")[];
  };
  /** The events are those that a workflow fetches. These values have no expressions. */
  readonly poll?: {
    readonly workflow: Named;
    readonly every?: string;
    readonly input?: object;
    readonly firstCursor?: unknown;
    readonly timeout?: string;
  };
  /** An event for which this is false is ignored. A string is CEL. */
  readonly filter?: string | Expression;
  /** An event with a known id starts nothing. Required with `poll`. */
  readonly eventId?: string | Expression;
  readonly start?: EventRun;
  readonly signal?: {
    readonly runId: string | Expression;
    readonly name: string | Expression;
    readonly payload?: unknown;
    readonly start?: Omit<EventRun, "runId" | "onConflict">;
  };
}

/**
 * Starts or signals runs for events. A workflow stands for its name, and must be applied separately.
 *
 * @example
 * const file = expr("event.body.output.file");
 * await client.apply(new Trigger("load", { after: { workflows: [extract] }, start: { workflow: load, input: file } }));
 */
export class Trigger {
  readonly name: string;
  readonly #metadata: Mapping;
  readonly #spec: Mapping;

  constructor(name: string, options: TriggerOptions) {
    const { labels, owner, runbook, description, after, poll, start, signal, ...spec } = options;
    this.name = name;
    this.#metadata = new Converter().message(MetadataSchema, { name, labels, owner, runbook, description });
    this.#spec = new Converter().message(api.TriggerSpecSchema, {
      ...spec,
      after: after && { ...after, workflows: [after.workflows].flat().map(nameOf) },
      poll: withName(poll),
      start: withName(start),
      signal: signal && { ...signal, start: withName(signal.start) },
    });
  }

  /** The definition as data, with the names that YAML has. `quorus apply` reads it as JSON. */
  toJSON(): Json {
    return definitionOf("Trigger", this.#metadata, undefined, this.#spec);
  }

  /** @internal Nodes take triggers only as messages of the API. */
  toMessage(namespace: string): api.Trigger {
    const definition = definitionOf("Trigger", this.#metadata, namespace, this.#spec);
    try {
      return fromJson(api.TriggerSchema, messageJson(api.TriggerSchema, definition as Mapping));
    } catch (cause) {
      throw new ConfigurationError(`the trigger \`${this.name}\` is not valid: ${messageOf(cause)}`, { cause });
    }
  }
}

function nameOf(workflow: Named | undefined): string | undefined {
  return typeof workflow === "string" ? workflow : workflow?.name;
}

function withName(fields: { readonly workflow: Named } | undefined): object | undefined {
  return fields && { ...fields, workflow: nameOf(fields.workflow) };
}

/** Converts from the JSON of definitions to that of protobuf, which has other forms of values, words and durations. */
function messageJson(schema: DescMessage, fields: Mapping): JsonObject {
  const given = schema.fields.filter(({ name }) => name in fields);
  return Object.fromEntries(given.map((field) => [field.name, fieldJson(field, fields[field.name])]));
}

function fieldJson(field: DescField, value: unknown): JsonValue {
  const { message } = field;
  if (message === TemplateSchema || message === JsonValueSchema) return { json: stringifyJson(value) };
  if (Array.isArray(value)) return value.map((element) => fieldJson(field, element));
  if (field.enum) return `${field.enum.sharedPrefix ?? ""}${String(value)}`.toUpperCase();
  if (message?.name === "Duration") return `${millisecondsOf(String(value)) / 1000}s`;
  return message ? messageJson(message, value as Mapping) : (value as JsonValue);
}
