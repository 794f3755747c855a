// The fields of a definition in camel case, and their conversion to the JSON form of the workflow language. Both follow
// the generated code, so new fields need no change here. The node checks the result.

import type { DescField, DescMessage } from "@bufbuild/protobuf";
import { ConfigurationError } from "../errors.js";
import * as triggers from "../gen/quorus/v1/trigger_pb.js";
import * as api from "../gen/quorus/v1/workflow_pb.js";
import { escape, type Expression, sourceOf, type Template } from "./expression.js";

/** The fields of a message of the workflow language. Durations are strings such as `"30s"`, and choices are words. */
export type Fields<Message> = { readonly [K in keyof Message]?: Field<NonNullable<Message[K]>, K> };

// prettier-ignore
type Field<T, Name> =
  Name extends "needs" ? readonly Need[] :
  Name extends "continueOnError" ? boolean | readonly string[] :
  Name extends "if" | "match" | "condition" | "failIf" | "value" | "timeoutExpression" ? string | Expression :
  Name extends "use" ? string | Fields<T> :
  Name extends "maxBodyBytes" | "version" ? string | number :
  [T] extends [string] ? (string extends T ? Template<string> : Word<T>) :
  [T] extends [(infer Element)[]] ? readonly (Name extends "expect" ? string | number : Field<Element, never[]> | Spread<Element>)[] :
  [T] extends [object] ? (keyof T extends "json" ? unknown : Fields<T>) :
  Exclude<T, string>;

/** In a template, a parameter that is a list of texts can stand for several elements. */
type Spread<Element> = string extends Element ? Expression<readonly string[]> : never;

/** `"RUN_ON_UNSPECIFIED" | "RUN_ON_ALWAYS"` becomes `"always"`. */
type Word<T, Prefix extends string = PrefixOf<T>> = T extends `${Prefix}_${infer Rest}`
  ? Lowercase<Exclude<Rest, "UNSPECIFIED">>
  : never;
type PrefixOf<T> = T extends `${infer Prefix}_UNSPECIFIED` ? Prefix : never;

/** A step that must end first, or its id. */
export type Need =
  | string
  | { readonly id: string }
  | { readonly step: string | { readonly id: string }; readonly accept: readonly Word<api.AcceptJson>[] };

/** Fields that have only an expression, without `${...}`. */
const CONDITIONS = new Set<DescField>([
  api.StepSchema.field.if,
  api.StepSchema.field.timeoutExpression,
  api.CompensationSchema.field.if,
  api.ErrorRuleSchema.field.if,
  api.SignalStepSchema.field.match,
  api.GateStepSchema.field.condition,
  api.GateStepSchema.field.failIf,
  api.HttpQuerySchema.field.value,
  api.RepeatStepSchema.field.until,
  triggers.TriggerSpecSchema.field.filter,
]);

/** Texts in which a node looks for `${...}`. So is the description of an approval. */
const TEXTS = new Set<DescField>([
  api.ConcurrencySchema.field.key,
  api.StepDefaultsSchema.field.headers,
  api.StepSchema.field.timeout,
  api.WaitStepSchema.field.for,
  api.WaitStepSchema.field.until,
  api.HttpStepSchema.field.url,
  api.HttpStepSchema.field.headers,
  ...api.BasicAuthSchema.fields,
  ...api.ClientCredentialsSchema.fields,
  ...api.AwsAuthSchema.fields.filter(({ fieldKind }) => fieldKind === "scalar"),
  ...api.AwsRoleSchema.fields,
  api.PrometheusQuerySchema.field.url,
  api.PrometheusQuerySchema.field.query,
  api.PrometheusQuerySchema.field.headers,
  api.HttpQuerySchema.field.url,
  api.HttpQuerySchema.field.headers,
  api.ForEachStepSchema.field.itemName,
  api.EmitStepSchema.field.type,
  api.EmitStepSchema.field.source,
  api.EmitStepSchema.field.subject,
  api.EmitSinkSchema.field.http,
  api.EmitSinkSchema.field.headers,
  api.SignalTargetSchema.field.runId,
  api.SignalTargetSchema.field.name,
  api.SignalTargetSchema.field.workflow,
  api.FailStepSchema.field.type,
  api.FailStepSchema.field.message,
  triggers.TriggerSpecSchema.field.eventId,
  triggers.EventRunSchema.field.runId,
  triggers.EventRunSchema.field.labels,
  triggers.EventSignalSchema.field.runId,
  triggers.EventSignalSchema.field.name,
]);

/** A mapping of the workflow language, with the names that YAML has. */
export type Mapping = Record<string, unknown>;

/** Converts the fields of one step or workflow, and notes which steps their expressions read. */
export class Converter {
  readonly reads = new Set<object>();
  readonly #inTemplate: boolean;

  constructor(inTemplate = false) {
    this.#inTemplate = inTemplate;
  }

  message(schema: DescMessage, fields: object): Mapping {
    const converted: Mapping = {};
    for (const [name, value] of Object.entries(fields)) {
      if (value === undefined) continue;
      const field = schema.fields.find(({ jsonName }) => jsonName === name);
      if (!field) {
        const known = schema.fields.map(({ jsonName }) => jsonName).join(", ");
        throw new ConfigurationError(`${schema.name} has no field \`${name}\`; its fields are ${known}`);
      }
      const isText = TEXTS.has(field) || (field === api.StepSchema.field.description && "approval" in fields);
      const convert = (item: unknown) => (isText ? this.template(item) : this.#item(field, item));
      if (field.fieldKind === "list" && Array.isArray(value)) converted[field.name] = value.map(convert);
      else if (field.fieldKind === "map" && isMapping(value)) converted[field.name] = mapValues(value, convert);
      else converted[field.name] = convert(value);
    }
    return converted;
  }

  /** Expressions become `${...}`, and strings stay text. */
  template(value: unknown): unknown {
    const source = sourceOf(value);
    if (source) {
      for (const step of source.reads) this.reads.add(step);
      return source.template;
    }
    if (typeof value === "string") return escape(value);
    if (Array.isArray(value)) return value.map((element) => this.template(element));
    return isMapping(value) ? mapValues(value, (member) => this.template(member)) : value;
  }

  #item(field: DescField, value: unknown): unknown {
    const { message } = field;
    if (message === api.TemplateSchema) return this.template(value);
    if (message === api.NeedSchema) return needOf(value as Need);
    const source = sourceOf(value);
    if (CONDITIONS.has(field) && source?.cel !== undefined) {
      this.template(value);
      return source.cel;
    }
    if (message && message !== api.JsonValueSchema && isMapping(value)) return this.message(message, value);
    // The node puts the parameters of a template also into texts that have no expressions, if they are written with a dot.
    const parameter = this.#inTemplate && !message && /^input(?:\.(\w+)|\["(\w+)"\])$/.exec(source?.cel ?? "");
    if (parameter) return `\${input.${parameter[1] ?? parameter[2]}}`;
    if (hasExpression(value)) {
      throw new ConfigurationError(`\`${field.jsonName}\` of ${field.parent.name} can't have this expression`);
    }
    return value;
  }
}

function needOf(need: Need): unknown {
  if (typeof need === "string") return need;
  return "step" in need ? { step: needOf(need.step), accept: need.accept } : need.id;
}

function hasExpression(value: unknown): boolean {
  if (sourceOf(value)) return true;
  return (Array.isArray(value) || isMapping(value)) && Object.values(value).some(hasExpression);
}

/** Dates, maps and the like are left to `stringifyJson`, which converts or refuses them. */
function isMapping(value: unknown): value is Mapping {
  return (
    !sourceOf(value) && Object.prototype.toString.call(value) === "[object Object]" && !("toJSON" in Object(value))
  );
}

function mapValues(mapping: Mapping, map: (value: unknown) => unknown): Mapping {
  return Object.fromEntries(Object.entries(mapping).map(([key, value]) => [key, map(value)]));
}
