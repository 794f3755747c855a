// Finds out which branch of a function makes a call. JavaScript has no names for branches, but Node.js shows two things:
//
// - Hooks of promises show which call the code has made or awaited last.
// - The asynchronous stack has the index of the branch in each `Promise.all`, `allSettled` and `any` around it.
//
// Neither depends on how long a fetch or a timer takes.

import { promiseHooks } from "node:v8";

/** The last call of a branch. A journal begins with one of the number 0. */
export interface Trail {
  readonly journal: object;
  readonly number: number;
}

interface Tag {
  /** Of the code that made the promise. */
  readonly made: Trail | undefined;
  /** Of the code that settled it. */
  settled: Trail | undefined;
  awaited: Tagged | undefined;
  onSettled?: (() => void)[];
}

const TAG = Symbol("quorus.branch");
const FRAMES_MAX = 100;

type Tagged = Promise<unknown> & { [TAG]?: Tag };

let current: Trail | undefined;
/** The last call, if the code has not awaited anything since. */
let fresh: Trail | undefined;
let isInReaction = false;
let isHooked = false;
/** Counts the stretches of code that run without an `await`. */
let stretch = 0;
/** The newest promise that has no parent, and was not given to `then` at once. */
let combined: Tagged | undefined;
let combinedBefore: Tagged | undefined;

function hook(): void {
  isHooked = true;
  promiseHooks.createHook({
    init(promise: Tagged, awaited: Tagged | undefined) {
      if (!current) return;
      promise[TAG] = { made: current, settled: undefined, awaited };
      if (!awaited) [combinedBefore, combined] = [combined, promise];
      else if (awaited === combined) combined = combinedBefore;
    },
    settled(promise: Tagged) {
      const tag = promise[TAG];
      if (tag && current) tag.settled = current;
      if (tag?.onSettled) for (const act of tag.onSettled.splice(0)) act();
    },
    before(promise: Tagged) {
      const tag = promise[TAG];
      const waker = tag?.awaited?.[TAG]?.settled;
      if (tag) tag.awaited = undefined;
      current = tag?.made;
      if (current && waker?.journal === current.journal && waker.number > current.number) current = waker;
      fresh = undefined;
      isInReaction = true;
      stretch++;
    },
    after: leave,
  });
}

function leave(): void {
  current = fresh = combined = combinedBefore = undefined;
  isInReaction = false;
}

/** Calls a function as the beginning of a branch, or without a trail as code that makes no calls. */
export function branch<T>(trail: Trail | undefined, begin: () => T): T {
  if (!isHooked) hook();
  const outer = [current, fresh];
  [current, fresh] = [trail, undefined];
  try {
    return begin();
  } finally {
    [current, fresh] = outer;
  }
}

/** Where the running code is. `follows` is true if it has awaited nothing since the call `previous`. */
export function whereabouts(journal: object): { previous: Trail | undefined; follows: boolean; path: string } {
  const previous = current?.journal === journal ? current : undefined;
  return { previous, follows: previous !== undefined && previous === fresh, path: indexes().join() };
}

/** The journal of the function whose code runs, unless that is a step or a callback. */
export function running(): { journal: object | undefined; stretch: number } {
  return { journal: current?.journal, stretch };
}

/** The running code has made a call, and gets this promise for it. */
export function called(trail: Trail, answer: Tagged): void {
  current = fresh = trail;
  answer[TAG] = { made: trail, settled: trail, awaited: undefined };
  // No hook shows the end of a callback, such as that of a timer.
  if (!isInReaction) queueMicrotask(leave);
}

/**
 * Only while `Promise.race` or `any` takes an element: calls `act` when that race is decided. It has made its own promise
 * first. Each one that it has made since wraps an element, and was given to `then` at once.
 */
export function whenCombinedSettles(act: () => void): void {
  const tag = combined?.[TAG];
  if (tag) (tag.onSettled ??= []).push(act);
}

function indexes(): number[] {
  return callSites(FRAMES_MAX).flatMap((site) => site.getPromiseIndex() ?? []);
}

/** The innermost frames of the stack. */
export function callSites(limit: number): NodeJS.CallSite[] {
  const { prepareStackTrace, stackTraceLimit } = Error;
  const holder: { stack?: unknown } = {};
  try {
    // A program may have frozen `Error`.
    Reflect.set(Error, "stackTraceLimit", limit);
    Reflect.set(Error, "prepareStackTrace", (_: Error, sites: NodeJS.CallSite[]) => sites);
    Error.captureStackTrace(holder);
    return Array.isArray(holder.stack) ? (holder.stack as NodeJS.CallSite[]) : [];
  } finally {
    Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
    Reflect.set(Error, "prepareStackTrace", prepareStackTrace);
  }
}
