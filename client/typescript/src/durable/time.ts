/// <reference lib="esnext.temporal" preserve="true" />

import { InvalidValueError } from "../errors.js";

/** Milliseconds, or a text as in the workflow language: `"30s"`, `"1h30m"`, `"7d"`. */
export type Duration = number | string;

/** A point in time. */
export type Moment = Date | Temporal.Instant | Temporal.ZonedDateTime;

/** When a wait ends: after a duration, or at a moment. A day has 24 hours. Weeks, months and years are refused. */
export type Time = Duration | Temporal.Duration | Moment;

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
export function endOf(time: Time): { forMs: number } | { untilMs: number } {
  if (isMoment(time)) return { untilMs: Math.max(epochMsOf(time), 0) };
  if (typeof time !== "object" || !("total" in time)) return { forMs: millisecondsOf(time) };
  if (!time.years && !time.months && !time.weeks) return { forMs: millisecondsOf(time.total("milliseconds")) };
  throw new InvalidValueError(`\`${time}\` has weeks, months or years: give days, or add it to a ZonedDateTime`);
}

/** @internal Rounded up, so that no wait ends early. */
export function epochMsOf(moment: Moment): number {
  if (!(moment instanceof Date)) return moment.epochMilliseconds + (moment.epochNanoseconds % 1_000_000n ? 1 : 0);
  if (Number.isNaN(moment.getTime())) throw new InvalidValueError("the time is an invalid Date");
  return moment.getTime();
}

function isMoment(time: Time): time is Moment {
  return time instanceof Date || (typeof time === "object" && "epochNanoseconds" in time);
}
