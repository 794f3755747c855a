import { ConfigurationError } from "../errors.js";
import { stringifyJson } from "../json.js";

const SOURCE = Symbol("expression");
declare const VALUE: unique symbol;

/** A value of the type `T` that is computed while a run executes. */
export interface Expression<T = unknown> {
  /** Only for the compiler. */
  readonly [VALUE]: T;
}

/** An expression whose fields and elements are expressions, too: `paid.output.items[0].id`. */
export type Ref<T = unknown> = Expression<T> & Members<T>;

// prettier-ignore
type Members<T> =
  unknown extends T ? UnknownMembers :
  [NonNullable<T>] extends [readonly (infer Element)[]] ? { readonly [index: number]: Ref<Element> } :
  [NonNullable<T>] extends [object] ? { readonly [K in keyof NonNullable<T>]-?: Ref<NonNullable<T>[K]> } :
  unknown;

interface UnknownMembers {
  readonly [name: string]: Ref;
}

/** A `T`, of which any part may be an expression. The compiler accepts an expression of an unknown type anywhere. */
export type Template<T = unknown> = unknown extends T
  ? unknown
  : | Expression<T>
    | (Expression & UnknownMembers)
    | (T extends object ? { readonly [K in keyof T]: Template<T[K]> } : T);

export interface Source {
  /** In CEL. Not set for a text, which is no single expression. */
  readonly cel?: string;
  /** As it stands in a definition, with `${...}`. */
  readonly template: string;
  /** The steps that it reads. */
  readonly reads: readonly object[];
}

export function sourceOf(value: unknown): Source | undefined {
  return typeof value === "object" && value !== null ? (value as { [SOURCE]?: Source })[SOURCE] : undefined;
}

/** Words of CEL that can't follow a dot. */
const KEYWORDS = new Set(
  "as break const continue else false for function if import in let loop namespace null package return true var void while".split(
    " ",
  ),
);

export function reference<T>(cel: string, reads: readonly object[] = []): Ref<T> {
  const source: Source = { cel, template: `\${${cel}}`, reads };
  const path = /^[\w.[\]]+$/.test(cel.replace(/"(?:[^"\\]|\\.)*"/g, "")) ? cel : `(${cel})`;
  return new Proxy(Object.create(null), {
    get(_, key) {
      if (key === SOURCE) return source;
      if (key === Symbol.toPrimitive) return refuseConversion;
      if (typeof key === "symbol") return undefined;
      if (/^[a-zA-Z_]\w*$/.test(key) && !KEYWORDS.has(key)) return reference(`${path}.${key}`, reads);
      return reference(`${path}[${/^(0|[1-9]\d*)$/.test(key) ? key : JSON.stringify(key)}]`, reads);
    },
    ownKeys: refuseConversion,
  });
}

function refuseConversion(): never {
  throw new ConfigurationError(
    "an expression has no value while the workflow is built, so it can't be spread, compared or put into a string: " +
      "use text`...` for a string, and expr`...` for a calculation",
  );
}

/**
 * An expression in CEL. As a tag, it inserts other expressions, and writes all other values as literals.
 *
 * @example
 * expr("secrets.token");
 * expr<boolean>`${paid.output.cents} > ${limit}`;
 */
export function expr<T = unknown>(cel: string | TemplateStringsArray, ...values: unknown[]): Ref<T> {
  if (typeof cel === "string") return reference(cel);
  const parts = values.map((value) => {
    const source = sourceOf(value);
    if (!source) return stringifyJson(value);
    if (source.cel === undefined) throw new ConfigurationError("text`...` can't be a part of an expression: use +");
    return /\s|[-+*/%<>=!?&|]/.test(source.cel) ? `(${source.cel})` : source.cel;
  });
  return reference(String.raw(cel, ...parts), readsOf(values));
}

/**
 * A text with the values of expressions in it. All else stays text.
 *
 * @example
 * text`https://shop.example.org/orders/${shop.input.id}`;
 */
export function text(strings: TemplateStringsArray, ...values: unknown[]): Expression<string> {
  let template = "";
  let plain = strings[0] ?? "";
  for (const [index, value] of values.entries()) {
    const source = sourceOf(value);
    if (source) {
      // A dollar sign right before the expression would escape it.
      template += escape(plain).replace(/\$+$/, (dollars) => `\${"${dollars}"}`) + source.template;
      plain = "";
    } else {
      plain += String(value);
    }
    plain += strings[index + 1] ?? "";
  }
  const source: Source = { template: template + escape(plain), reads: readsOf(values) };
  return { [SOURCE]: source, [Symbol.toPrimitive]: refuseConversion } as unknown as Expression<string>;
}

/** Keeps a text from being read as a template. */
export function escape(plain: string): string {
  return plain.replaceAll("${", () => "$${");
}

function readsOf(values: readonly unknown[]): object[] {
  return values.flatMap((value) => sourceOf(value)?.reads ?? []);
}
