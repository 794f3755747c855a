// JSON with exact integers.

import { InvalidValueError } from "./errors.js";

/** A JSON value. Integers that a `number` can't hold exactly are `bigint`. */
export type Json = null | boolean | number | bigint | string | readonly Json[] | { readonly [key: string]: Json };

/** The type that a value has after it was written as JSON and read again. A small `bigint` comes back as a `number`. */
// prettier-ignore
export type Serialized<T> =
  unknown extends T ? T :
  Json extends T ? T :
  T extends bigint ? number | bigint :
  T extends void ? null :
  T extends { toJSON(): infer Converted } ? Converted :
  T extends object ? { [K in keyof T]: Serialized<Exclude<T[K], undefined>> | Extract<T[K], undefined> } :
  T;

const SCALAR = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?/g;
const INTEGER_MIN = -(2n ** 63n);
const INTEGER_MAX = 2n ** 64n - 1n;

/** @internal Replaces each string and number of a JSON text, names included. All else stays as it is. */
export function replaceScalars(json: string, replace: (token: string) => string): string {
  return json.replace(SCALAR, replace);
}

/** @internal The escape of one UTF-16 code unit. */
export function unicodeEscape(unit: string): string {
  return `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
}

/** Like `JSON.parse`, but integers beyond `Number.MAX_SAFE_INTEGER` become `bigint`. */
export function parseJson(json: string): Json {
  if (!/\d{16}/.test(json)) return JSON.parse(json);
  return JSON.parse(json, (_, value: unknown, { source = "" }) =>
    /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? BigInt(source) : value,
  );
}

/**
 * Like `JSON.stringify`, but writes a `bigint` as an integer, and `undefined` alone as `null`.
 *
 * @throws {InvalidValueError} for what `JSON.stringify` would lose, such as `NaN`, a `Map` or a promise, and for
 * integers beyond 64 bits.
 */
export function stringifyJson(root: unknown): string {
  function replacer(this: Record<string, unknown>, key: string, converted: unknown): unknown {
    // Some programs give `bigint` a `toJSON`. `converted` is then a string, or has lost digits.
    const original = this[key];
    const value = typeof original === "bigint" ? original : converted;
    switch (typeof value) {
      case "bigint":
        if (value < INTEGER_MIN || value > INTEGER_MAX) throw unfit(key, "an integer beyond 64 bits; use a string");
        return JSON.rawJSON(value.toString());
      case "number":
        if (!Number.isFinite(value)) throw unfit(key, String(value));
        // Without an exponent, readers would take the rounded digits for an exact integer.
        return Math.abs(value) > Number.MAX_SAFE_INTEGER ? JSON.rawJSON(value.toExponential()) : value;
      case "object": {
        if (value === null && original instanceof Date) throw unfit(key, "an invalid Date");
        const kind = Object.prototype.toString.call(value).slice("[object ".length, -1);
        if (kind === "Object" || kind === "Array" || kind === "Null") return value;
        throw unfit(key, `of the type ${kind}`);
      }
      case "function":
      case "symbol":
        throw unfit(key, `a ${typeof value}`);
      default:
        return value;
    }
  }

  try {
    return JSON.stringify(root, replacer) ?? "null";
  } catch (error) {
    // The value contains itself.
    if (error instanceof TypeError) throw new InvalidValueError(error.message, { cause: error });
    throw error;
  }
}

function unfit(key: string, what: string): InvalidValueError {
  return new InvalidValueError(`${key === "" ? "the value" : `\`${key}\``} can't be written as JSON: it is ${what}`);
}
