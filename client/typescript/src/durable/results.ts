// Records the results of steps so that they come back equal. Plain JSON stays as it is. What JSON would change becomes
// an object whose only member is a *tag*, as in {"quorus.set": [1, 2]}.

import { types } from "node:util";
import { InvalidValueError } from "../errors.js";
import { type Json, parseJson, stringifyJson } from "../json.js";
import { asBuffer, RawValue } from "../payload.js";
import { MASK, type Mask } from "../secrets/mask.js";

type Kept = Date | Uint8Array | RawValue;

/** The type that the result of a step has when the function gets it. Only a `toJSON` changes it. */
// prettier-ignore
export type Recorded<T> =
  unknown extends T ? T :
  Json extends T ? T :
  T extends Kept ? T :
  T extends { toJSON(): infer Converted } ? Converted :
  T extends ReadonlyMap<infer Key, infer Value> ? Map<Recorded<Key>, Recorded<Value>> :
  T extends ReadonlySet<infer Element> ? Set<Recorded<Element>> :
  T extends object ? { [K in keyof T]: Recorded<T[K]> } :
  T;

/** Includes `true` if a part of the type can't be recorded. The depth is limited, because a type may contain itself. */
// prettier-ignore
type HasUnfit<T, Depth extends unknown[] = []> =
  unknown extends T ? never :
  Depth["length"] extends 6 ? never :
  T extends string | number | bigint | boolean | Kept | { toJSON(): unknown } ? never :
  T extends Function | symbol ? true :
  T extends ReadonlyMap<infer Key, infer Value> ? HasUnfit<Key | Value, [...Depth, 0]> :
  T extends ReadonlySet<infer Element> | readonly (infer Element)[] ? HasUnfit<Element, [...Depth, 0]> :
  T extends object ? (keyof Error extends keyof T ? (string extends keyof T ? never : T extends Error ? true : never) : never)
    | HasUnfit<T[keyof T & string], [...Depth, 0]> :
  never;

/**
 * For a type parameter, the compiler takes the branch that is not `any`. So a helper may pass on a result of any type.
 */
// oxlint-disable-next-line typescript/no-explicit-any
type Unfit<T> = true extends HasUnfit<T> ? any : never;

/** No function has this type if its result can't be recorded. The compiler's message shows the text. */
export type Recordable<T> = [Unfit<T>] extends [never]
  ? unknown
  : "a step can't record functions, objects with methods, errors or symbols: return the data that you need, or nothing";

/** @internal The result of a step that returns nothing. */
export const NOTHING = '{"quorus.undefined":null}';

const TAGGED = '{"quorus.';

const READERS = new Map<string, (content: never) => unknown>([
  ["quorus.undefined", () => undefined],
  ["quorus.float", Number],
  ["quorus.int", BigInt],
  ["quorus.datetime", (text: string) => new Date(text)],
  ["quorus.buffer", (text: string) => Buffer.from(text, "base64")],
  ["quorus.bytes", (text: string) => new Uint8Array(Buffer.from(text, "base64"))],
  ["quorus.payload", ([data, encoding]: [Uint8Array, string]) => new RawValue(data, encoding)],
  ["quorus.set", (elements: unknown[]) => new Set(elements)],
  ["quorus.map", (pairs: [unknown, unknown][]) => new Map(pairs)],
  // An object of the program that looks like a tag.
  ["quorus.object", (pairs: [string, unknown][]) => Object.fromEntries(pairs)],
]);

/**
 * @internal Returns the JSON for a result, without its secrets.
 * @throws {InvalidValueError} for what has no such form, such as a function.
 */
export function record(result: unknown, mask: Mask): { json: string; hadSecret: boolean } {
  const ancestors = new Set<object>();
  let hadSecret = false;

  /** Bytes may contain a secret, or be one that was given in base64. */
  function base64(bytes: Uint8Array): string {
    const masked = asBuffer((mask.value(new RawValue(bytes, "")) as RawValue).data);
    const text = masked.toString("base64");
    const isSecret = mask.text(text) !== text;
    hadSecret ||= isSecret || !masked.equals(bytes);
    return isSecret ? btoa(MASK) : text;
  }

  function tagged(value: unknown, key = "", isConverted = false): unknown {
    if (value === undefined) return { "quorus.undefined": null };
    if (Object.is(value, -0)) return { "quorus.float": "-0" };
    if (typeof value === "number") return Number.isFinite(value) ? value : { "quorus.float": String(value) };
    if (typeof value === "bigint") return staysBigint(value) ? value : { "quorus.int": String(value) };
    if (typeof value !== "object" || value === null) return value;
    if (types.isDate(value)) return { "quorus.datetime": Number.isNaN(value.getTime()) ? "" : value.toISOString() };
    if (types.isUint8Array(value))
      return { [Buffer.isBuffer(value) ? "quorus.buffer" : "quorus.bytes"]: base64(value) };
    if (value instanceof RawValue) return { "quorus.payload": [tagged(value.data), value.encoding] };
    if (!isConverted && "toJSON" in value && typeof value.toJSON === "function") {
      return tagged(value.toJSON(key), key, true);
    }
    if (ancestors.has(value)) throw new InvalidValueError(`\`${key}\` can't be written as JSON: it contains itself`);
    ancestors.add(value);
    const container = taggedContainer(value);
    ancestors.delete(value);
    return container;
  }

  function taggedContainer(value: object): unknown {
    const each = (elements: Iterable<unknown>) => Array.from(elements, (one, index) => tagged(one, String(index)));
    if (Array.isArray(value)) return each(value);
    if (types.isSet(value)) return { "quorus.set": each(value) };
    if (types.isMap(value)) return { "quorus.map": each(value) };
    // `stringifyJson` refuses it.
    if (Object.prototype.toString.call(value) !== "[object Object]") return value;
    const members = Object.entries(value).map(([name, member]) => [name, tagged(member, name)] as const);
    return readerOf(members) ? { "quorus.object": members } : Object.fromEntries(members);
  }

  const plain = stringifyJson(tagged(result));
  const json = mask.json(plain, (text) => READERS.has(text));
  return { json, hadSecret: hadSecret || json !== plain };
}

/** @internal The result that {@link record} has written. */
export function restore(json: string): unknown {
  const value = parseJson(json);
  return json.includes(TAGGED) ? untagged(value) : value;
}

function untagged(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map(untagged);
  const members = Object.entries(value).map(([name, member]) => [name, untagged(member)] as const);
  const [read, content] = [readerOf(members), members[0]?.[1]];
  if (!read) return Object.fromEntries(members);
  // Like a number, a date that has a secret becomes a text.
  return typeof content === "string" && content.includes(MASK) ? content : read(content as never);
}

function readerOf(members: readonly (readonly [string, unknown])[]): ((content: never) => unknown) | undefined {
  return members.length === 1 ? READERS.get(members[0]![0]) : undefined;
}

/** True for the integers that JSON has, and that `parseJson` reads as a `bigint`. */
function staysBigint(value: bigint): boolean {
  return !Number.isSafeInteger(Number(value)) && value >= -(2n ** 63n) && value < 2n ** 64n;
}
