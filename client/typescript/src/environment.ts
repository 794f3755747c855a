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

/** Decodes a file, which is UTF-8 or has a byte-order mark. `path` names it in the error. */
export function decodeText(bytes: Buffer, path: string | URL): string {
  const mark = bytes.toString("hex", 0, 2);
  const encoding = mark === "fffe" ? "UTF-16LE" : mark === "feff" ? "UTF-16BE" : "UTF-8";
  const refusal = (cause: string) => new ConfigurationError(`${path} ${cause}; save it as UTF-8`);
  let text: string;
  try {
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    throw refusal(`is not valid ${encoding}`);
  }
  if (text.includes("\0")) throw refusal("has NUL characters, as UTF-32 and UTF-16 without a byte-order mark do");
  // Files that were joined have a mark each.
  return text.replaceAll("\n\ufeff", "\n");
}

/** Reads a file that the person who starts the program has chosen. `what` names it in the error. */
export function readText(path: string | URL, what: string): string {
  try {
    return decodeText(readFileSync(path), path);
  } catch (error) {
    throw new ConfigurationError(`${what} can't be read: ${messageOf(error)}`, { cause: error });
  }
}
