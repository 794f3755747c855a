import { replaceScalars, unicodeEscape } from "../json.js";
import { asBuffer, type Encoded, RawValue } from "../payload.js";

export const MASK = "***";
/** Shorter values, lines and base64 forms would also match unrelated text. In bytes. */
const VALUE_MIN = 4;
const LINE_MIN = 8;
const BASE64_MIN = 6;

/** Replaces the values of secrets by `***`, also in the forms to which programs commonly convert them. */
export class Mask {
  /** The longest come first, so that a value is masked as a whole even if it contains another one. */
  readonly #needles: readonly string[];

  constructor(values: Iterable<string>) {
    const texts = [...values].flatMap((value) => [
      value,
      ...value.split(/\r?\n/).filter((line) => Buffer.byteLength(line) >= LINE_MIN),
    ]);
    const needles = new Set(texts.filter((text) => Buffer.byteLength(text) >= VALUE_MIN).flatMap(forms));
    this.#needles = [...needles].toSorted((a, b) => Buffer.byteLength(b) - Buffer.byteLength(a) || (a < b ? -1 : 1));
  }

  text(text: string): string {
    return this.#needles.reduce((masked, needle) => masked.replaceAll(needle, MASK), text);
  }

  value(value: Encoded): Encoded {
    if (typeof value === "string") return this.json(value);
    return this.#needles.length === 0 ? value : new RawValue(this.#bytes(value.data), value.encoding);
  }

  /** JSON stays JSON: a number that contains a value becomes a string. */
  json(json: string, isSpared = (_text: string) => false): string {
    if (this.#needles.length === 0) return json;
    return replaceScalars(json, (token) => {
      const text: string = token.startsWith('"') ? JSON.parse(token) : token;
      const masked = this.text(text);
      return masked === text || isSpared(text) ? token : JSON.stringify(masked);
    });
  }

  #bytes(data: Uint8Array): Uint8Array {
    const masked = this.#needles.reduce(
      (bytes, needle) => bytes.replaceAll(Buffer.from(needle).toString("latin1"), MASK),
      asBuffer(data).toString("latin1"),
    );
    return Buffer.from(masked, "latin1");
  }
}

function forms(text: string): string[] {
  const bytes = Buffer.from(text);
  const json = JSON.stringify(text).slice(1, -1);
  const hex = bytes.toString("hex");
  return [
    text,
    json,
    // Python escapes all but ASCII, Go the characters of HTML, and PHP slashes.
    json.replace(/[\u0080-\uffff]/g, unicodeEscape),
    json.replace(/[<>&]/g, unicodeEscape),
    json.replaceAll("/", "\\/"),
    // Shells quote like this.
    text.replaceAll("'", `'\\''`),
    text.replaceAll("'", `'"'"'`),
    hex,
    hex.toUpperCase(),
    // The last pattern is that of `encodeURIComponent`.
    ...[/[^\w.~-]/g, /[^\w.~/-]/g, /[^\w.~!*'()-]/g].flatMap((escaped) => percentForms(bytes, escaped)),
    ...base64Forms(bytes),
  ];
}

function percentForms(bytes: Buffer, escaped: RegExp): string[] {
  const lower = bytes.toString("latin1").replace(escaped, (byte) => `%${Buffer.from(byte, "latin1").toString("hex")}`);
  const upper = lower.replace(/%../g, (escape) => escape.toUpperCase());
  return [lower, upper, upper.replaceAll("%20", "+")];
}

/** One form for each offset in the encoded text, without the characters that also depend on the text around. */
function base64Forms(bytes: Buffer): string[] {
  const inner = [0, 1, 2].map((offset) =>
    Buffer.concat([Buffer.alloc(offset), bytes])
      .toString("base64url")
      .slice(Math.ceil((offset * 8) / 6), Math.floor(((offset + bytes.length) * 8) / 6)),
  );
  return [bytes.toString("base64url"), ...inner.filter((form) => form.length >= BASE64_MIN)].flatMap((form) => [
    form,
    form.replaceAll("-", "+").replaceAll("_", "/"),
  ]);
}
