import { InvalidValueError } from "../errors.js";

/** Milliseconds, or a text as in the workflow language: `"30s"`, `"1h30m"`, `"7d"`. */
export type Duration = number | string;

const UNITS: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const PART = /(\d+(?:\.\d+)?)(ms|s|m|h|d)/g;

/** @internal A negative number counts as 0, because it is often the distance to a time that has passed. */
export function millisecondsOf(duration: Duration): number {
  let ms = typeof duration === "number" ? duration : NaN;
  if (typeof duration === "string" && duration !== "" && duration.replace(PART, "") === "") {
    ms = [...duration.matchAll(PART)].reduce((sum, [, count, unit]) => sum + Number(count) * UNITS[unit!]!, 0);
  }
  if (Number.isSafeInteger(Math.ceil(ms))) return Math.max(Math.ceil(ms), 0);
  throw new InvalidValueError(`\`${duration}\` is no duration, expected milliseconds or a text such as "1h30m"`);
}

/** @internal Nodes refuse a time before 1970. It has passed, like the first time that they take. */
export function endOf(time: Duration | Date): { forMs: number } | { untilMs: number } {
  if (!(time instanceof Date)) return { forMs: millisecondsOf(time) };
  if (Number.isNaN(time.getTime())) throw new InvalidValueError("the time is an invalid Date");
  return { untilMs: Math.max(time.getTime(), 0) };
}
