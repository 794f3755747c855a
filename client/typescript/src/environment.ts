import { readFileSync } from "node:fs";
import { ConfigurationError, messageOf } from "./errors.js";

/** Environment variables by name, as in `process.env`. */
export type Environment = Readonly<Record<string, string | undefined>>;

/** The parts of a list with commas. */
export function splitList(list: string): string[] {
  return list
    .split(",")
    .map((part) => part.trim())
    .filter((part) => part !== "");
}

/** Decodes UTF-8 or UTF-16, and removes the byte-order mark. Throws for other encodings. */
export function decodeText(bytes: Uint8Array): string {
  return new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes);
}

function encodingOf([first, second]: Uint8Array): string {
  // Without a mark, the zero byte of the first character tells the order.
  if ((first === 0xff && second === 0xfe) || second === 0) return "utf-16le";
  if ((first === 0xfe && second === 0xff) || first === 0) return "utf-16be";
  return "utf-8";
}

/** Reads a file with keys or certificates. `what` names it in the error. */
export function readText(path: string, what: string): string {
  try {
    const bytes = readFileSync(path);
    // Comments may have any encoding, and files that were joined have a mark each.
    return new TextDecoder(encodingOf(bytes)).decode(bytes).replaceAll("\ufeff", "");
  } catch (error) {
    throw new ConfigurationError(`${what} can't be read: ${messageOf(error)}`, { cause: error });
  }
}
