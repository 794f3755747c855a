import type { Entry } from "./entry.js";
import { identityOf } from "./matching.js";

/** One entry for each call that must be undone, newest first: its result, or else its BEGIN. */
export function toUndo(entries: readonly Entry[]): Entry[] {
  const seen = new Set<string>();
  return entries.toReversed().filter((entry) => {
    if (!entry.undo || entry.failure || (entry.kind === "begin" && entry.child)) return false;
    const isCovered = entry.kind === "begin" && seen.has(identityOf(entry));
    seen.add(identityOf(entry));
    return !isCovered;
  });
}
