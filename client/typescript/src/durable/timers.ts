// Finds timers of a function that can't end its wait: the attempt ends first, and the next one starts them anew.
//
// Node.js does not show which promise a timer will settle. So a timer only counts as the rival of a wait if it was made
// for a promise, and the code gave the wait to `Promise.race` or `any` without awaiting anything in between.

import { createHook } from "node:async_hooks";
import { callSites, running } from "./branches.js";

const TIMERS_MAX = 100;
const FRAMES_MAX = 16;
const MAKERS = new Set(["node:timers/promises", "node:internal/abort_controller"]);

/** The members of a `Timeout` that Node.js does not document. Without them, no timer is found. */
interface Timeout {
  readonly _idleTimeout?: number;
  readonly _repeat?: number | null;
  readonly _destroyed?: boolean;
}

interface Timer {
  readonly timeout: Timeout;
  readonly ms: number;
  readonly stretch: number;
  readonly isForPromise: boolean;
}

/** The newest timers that each function has started outside of steps. */
const started = new WeakMap<object, Timer[]>();

const hook = createHook({
  init(_id, type, _trigger, timeout: Timeout) {
    if (type !== "Timeout") return;
    const [{ journal, stretch }, { _idleTimeout: ms, _repeat: interval }] = [running(), timeout];
    const timers = journal && started.get(journal);
    if (!timers || ms === undefined || interval) return;
    const isForPromise = callSites(FRAMES_MAX).some(
      (site) => (site.isConstructor() && site.getFunctionName() === "Promise") || MAKERS.has(site.getFileName() ?? ""),
    );
    if (timers.push({ timeout, ms, stretch, isForPromise }) > TIMERS_MAX) timers.shift();
  },
});

/** Notes the timers of a function from now on. */
export function watchTimers(journal: object): void {
  hook.enable();
  started.set(journal, []);
}

/** A pending timer that is shorter than the wait. `racedIn` has the stretches in which open waits have entered a race. */
export function ignoredTimer(
  journal: object,
  waitMs: number,
  racedIn: readonly number[],
): { ms: number; isRival: boolean } | undefined {
  const pending = (started.get(journal) ?? [])
    .filter(({ timeout: { _destroyed: hasEnded }, ms }) => hasEnded === false && ms < waitMs)
    .map(({ ms, stretch, isForPromise }) => ({ ms, isRival: isForPromise && racedIn.includes(stretch) }));
  return pending.find(({ isRival }) => isRival) ?? pending[0];
}

export function timerMessage(name: string, ms: number): string {
  return (
    `a timer of ${ms} ms can't end the wait \`${name}\`, because the attempt ends first. ` +
    "To limit a wait, use ctx.receive(names, timeout), or a race with ctx.wait"
  );
}
