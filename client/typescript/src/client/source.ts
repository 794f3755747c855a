// Gives a namespace to the text of a definition that names none. The API has no field for it beside the text.
//
// This is no parser of YAML. It only finds the keys of `metadata`, and the node judges the rest.

import { ConfigurationError, type Violation } from "../errors.js";

const BLANK = /(?:\s|#.*|^---(?=\s)|^%.*)*/my;
const TOKEN = /"(?:\\.|[^"\\])*"|'(?:''|[^'])*'|#[^\n]*|[[\]{},:]|[^[\]{},:\s](?:(?!\s#)[^[\]{},:\n])*/gs;
const LINE = /^( *)(?=[^\s#])(?:["']?(\w+)["']? *:)?/gm;

/** A text with its namespace, and the number of the line that was added for it, if one was. */
export interface Placed {
  readonly text: string;
  readonly addedLine?: number;
}

/** Adds the namespace to a text, unless it has one. */
export function inNamespace(text: string, namespace: string): Placed {
  if (namespace === "default") return { text };
  const end = keysOf(text, skip(text, 0)).get("metadata");
  const start = end === undefined ? text.length : skip(text, end);
  const keys = keysOf(text, start);
  if (keys.has("namespace")) return { text };
  if (!keys.has("name")) {
    const remedy = "write `metadata` as a plain mapping with `name` and `namespace`";
    throw new ConfigurationError(`the namespace \`${namespace}\` can't be added to the definition: ${remedy}`);
  }
  const [before, rest, member] = [text.slice(0, start), text.slice(start), `"namespace": ${JSON.stringify(namespace)}`];
  if (rest.startsWith("{")) return { text: `${before}{${member}, ${rest.slice(1)}` };
  return { text: `${before}${member}\n${indentOf(text, start)}${rest}`, addedLine: before.split("\n").length };
}

/** Gives violations the line numbers of the original text. */
export function asWritten({ addedLine = Infinity }: Placed, violations: readonly Violation[]): Violation[] {
  const lineOf = (line: string) => (Number(line) > addedLine ? String(Number(line) - 1) : line);
  return violations.map((one) => ({ ...one, description: one.description.replace(/^\d+(?=:\d+: )/, lineOf) }));
}

function skip(text: string, start: number): number {
  BLANK.lastIndex = start;
  return start + BLANK.exec(text)![0].length;
}

function indentOf(text: string, start: number): string {
  return text.slice(text.lastIndexOf("\n", start - 1) + 1, start).replace("\ufeff", "");
}

/** The keys of the mapping that begins at `start`, with the positions after their colons. */
function keysOf(text: string, start: number): Map<string, number> {
  const keys = new Map<string, number>();
  const [indent, rest] = [indentOf(text, start), text.slice(start)];
  if (rest.startsWith("{")) {
    let [depth, last] = [0, ""];
    for (const { 0: token, index } of rest.matchAll(TOKEN)) {
      if (token === "{" || token === "[") depth++;
      if ((token === "}" || token === "]") && --depth === 0) break;
      if (depth === 1 && token === ":") keys.set(last.trim().replace(/^["']|["']$/g, ""), start + index + 1);
      last = token;
    }
  } else if (indent.trim() === "") {
    for (const { 0: all, 1: own = "", 2: key, index } of (indent + rest).matchAll(LINE)) {
      if (own.length < indent.length) break;
      if (own === indent && key) keys.set(key, start - indent.length + index + all.length);
    }
  }
  return keys;
}
