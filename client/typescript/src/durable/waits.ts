// The waits of a function that have no end yet: which get a BEGIN, and how a suspension or a poll lists them.

import type { Entry, ListedWait, Suspension, Wait, Waits } from "./entry.js";
import { invalidStep } from "./errors.js";
import type { Log } from "./log.js";
import { identityOf } from "./matching.js";
import type { Open, Recorder } from "./request.js";

const OPEN_MAX = 1000;

export class OpenWaits {
  readonly #recorder: Recorder;
  readonly #log: Log;
  /** For times and signals. A wait is left out while it is lost, so a loop of races does not fill this. */
  readonly #waits = new Set<Open>();
  readonly #lost = new WeakSet<Open>();
  readonly #children = new Set<Open>();
  /** The newest wait that the function has made, until it gets its end. */
  #newest: Open | undefined;
  #wereSeveral = false;

  constructor(recorder: Recorder, log: Log) {
    this.#recorder = recorder;
    this.#log = log;
  }

  /** The waits that keep the function from going on, in the order of their calls. */
  get awaited(): Open[] {
    const awaited = [...this.#waits, ...[...this.#children].filter(isAwaited)];
    if (awaited.length > 0) return awaited.toSorted((a, b) => a.number - b.number);
    // Programs of 0.4.0 have one wait at a time. It was promised to stay open when it loses a race.
    const only = this.#wereSeveral || this.#recorder.flags?.repairable ? undefined : this.#newest;
    return only && !only.request.begins && (this.#lost.has(only) || this.#children.has(only)) ? [only] : [];
  }

  /** The function has made this call. It may have an end in the journal. */
  made(open: Open): void {
    this.#wereSeveral ||= this.#newest !== undefined;
    this.#newest = open;
  }

  /** The call has no end in the journal. Throws if the function has too many. */
  add(open: Open): void {
    const { wait, begins, name } = open.request;
    const [set, what] = wait?.child ? [this.#children, "child runs"] : [this.#waits, "waits"];
    if (set.size >= OPEN_MAX) {
      throw invalidStep(`\`${name}\` begins while ${OPEN_MAX} ${what} are open: await some of them first`);
    }
    if (!wait?.child && open.answer.interest?.isLost) this.#lost.add(open);
    else set.add(open);
    if ((begins || open.isCancelled) && !open.entry.begin) this.#log.begin(open);
    if (open.isCancelled) this.#log.cancel(open);
  }

  /** The call has lost its races, or is awaited again. */
  interestChanged(open: Open, isLost: boolean): void {
    if (isLost && this.#waits.delete(open)) this.#lost.add(open);
    if (!isLost && this.#lost.delete(open)) this.#waits.add(open);
  }

  cancelChild(open: Open): void {
    open.isCancelled = true;
    if (this.#children.has(open)) this.#log.cancel(open);
  }

  /** The function gets an end of the call. */
  ended(open: Open): void {
    for (const set of [this.#waits, this.#lost, this.#children]) set.delete(open);
    if (open === this.#newest) this.#newest = undefined;
  }

  /** Forgets all, and returns those that the function may still await. */
  drop(): Open[] {
    const all = [...new Set([...this.awaited, ...this.#children])];
    for (const open of all) this.ended(open);
    return all;
  }

  /** Starts the child runs that are not the function's only open call. A suspension starts such a one. */
  startChildren(hasOtherCalls: boolean): void {
    if (!hasOtherCalls && this.#waits.size + this.#children.size < 2) return;
    for (const open of this.#children) if (!open.entry.begin) this.#log.begin(open);
  }

  /** Records the beginning of each duration that another wait may interrupt. */
  startTimes(awaited: readonly Open[]): void {
    if (this.#listed(awaited).length < 2) return;
    for (const open of awaited) {
      if (open.request.wait?.forMs === undefined || open.entry.begin) continue;
      open.sinceMs ??= this.#recorder.now();
      this.#log.begin(open);
    }
  }

  /** Returns `undefined` for a child run that only a suspension can start. */
  poll(awaited: readonly Open[]): Waits | undefined {
    for (const open of awaited) open.sinceMs ??= this.#recorder.now();
    return this.#list(awaited);
  }

  #list(awaited: readonly Open[]): Waits | undefined {
    const [waits, children]: [ListedWait[], number[]] = [[], []];
    for (const open of this.#listed(awaited)) {
      if (!open.request.wait?.child) waits.push({ entry: open.entry, wait: this.waitOf(open) });
      else if (open.entry.begin) children.push(open.entry.begin);
      else return undefined;
    }
    return { waits, children };
  }

  suspension(awaited: readonly Open[]): Suspension {
    const journalLength = this.#log.all.length;
    const [first, second] = this.#listed(awaited);
    if (first && !second && !first.entry.begin) return { journalLength, entry: first.entry, wait: this.waitOf(first) };
    return { journalLength, ...this.#list(awaited)! };
  }

  /** The calls that these entries of a node end. Returns none if one of them is not open. */
  endedBy(entries: readonly Entry[], awaited: readonly Open[]): Open[] {
    const byIdentity = new Map([...awaited, ...this.#children].map((open) => [identityOf(open.entry), open]));
    const ended = entries.map((entry) => byIdentity.get(identityOf(entry)));
    return ended.every((open) => open !== undefined) ? ended : [];
  }

  /** The wait with the time that is left of it. */
  waitOf(open: Open): Wait {
    const { forMs, ...rest } = open.request.wait ?? {};
    if (forMs === undefined) return rest;
    if (open.begun) return { ...rest, untilMs: open.begun.startedMs + forMs };
    return {
      ...rest,
      forMs: Math.max(forMs - (open.sinceMs === undefined ? 0 : this.#recorder.now() - open.sinceMs), 0),
    };
  }

  /** The function also gets the ends of child runs that it has given up. Otherwise they would count as open for ever. */
  #listed(awaited: readonly Open[]): Open[] {
    const givenUp = [...this.#children].filter((open) => open.isCancelled || open.answer.interest?.isLost);
    return [...new Set([...awaited, ...givenUp])];
  }
}

/** A call whose promise was never taken counts, unless it only starts a child run. */
export function isAwaited({ request, answer }: Open): boolean {
  return !answer.interest?.isLost && (answer.isAwaited || !(request.wait && request.begins));
}

/** The time until a wait ends at the latest. */
export function leftOf({ forMs, untilMs = Infinity }: Wait, nowMs: number): number {
  return forMs ?? untilMs - nowMs;
}
