// Decides which recorded entry belongs to a call (docs/design/journal.md, rules 4 to 6). It has no I/O and no clock.
//
// While a function awaits only calls, each call has a fixed position in a fixed turn. A call that it makes after a fetch
// or a timer is *loose*: its turn depends on the time, and it shifts the numbers of the others. So each call also has a
// *place*: a hash of the previous call of its branch, its name, its indexes in `Promise.all`, and its arguments. Calls
// with the same place are *twins* if one is loose. Nothing tells twins apart, so they never get an entry.

import { createHash } from "node:crypto";
import type { CallKind, Entry } from "./entry.js";
import { Mistake, orderChanged } from "./errors.js";

/** What is known of a call when it is made. */
export interface Made {
  readonly kind: CallKind;
  readonly name: string;
  /** Of a `receive`. */
  readonly signals?: readonly string[] | undefined;
  /** Why the library makes this call, if the function has not. */
  readonly reason?: string | undefined;
  readonly number: number;
  readonly after: number;
  readonly isLoose: boolean;
  /** The number of the previous call of its branch, or 0. */
  readonly previous: number;
  /** True if nothing was awaited since that call. */
  readonly follows: boolean;
  readonly path: string;
  readonly args: string;
}

/** The content of a fingerprint. The texts are hashes. */
interface Mark {
  readonly isLoose: boolean;
  readonly isTwin: boolean;
  readonly follows: boolean;
  readonly place: string;
  /** How many earlier calls have the same place. */
  readonly ordinal: number;
  /** How many earlier calls of its turn are not loose. */
  readonly position: number;
  /** The previous call of its branch. */
  readonly from: string;
  readonly path: string;
  readonly args: string;
}

interface Recorded {
  readonly entry: Entry;
  /** Not set if another library wrote the entry. */
  readonly mark: Mark | undefined;
  isTaken: boolean;
}

interface Call extends Made {
  readonly mark: Mark;
  recorded?: Recorded;
}

/** The first byte is "T". Then come flags, place, ordinal, position, from, path and arguments: 32 bytes. */
const FINGERPRINT = /^54[01]([0-7])(\w{24})(\w{4})(\w{4})(\w{8})(\w{8})(\w{12})$/;
const COUNT_MAX = 0xffff;
const NO_PATH = hash("", 4);

export class Matcher {
  readonly #hidesArgs: boolean;
  readonly #calls = new Map<number, Call>();
  readonly #places = new Map<string, { count: number; isLoose: boolean }>();
  readonly #byPlace = new Map<string, Recorded[]>();
  /** For calls whose place has changed. The keys come from {@link keysOf}. */
  readonly #byOrder = new Map<string, Recorded[]>();
  readonly #byArgs = new Map<string, Recorded[]>();
  /** In the order in which the calls were made. */
  readonly #all: Recorded[];
  /** Nothing before this index of `#all` holds an entry back. */
  #awaited = 0;
  #turn = { after: 0, calls: 0 };
  /** Names whose places have turned out to differ from the recorded ones. */
  readonly #moved = new Set<string>();
  /** Later entries that had the arguments of a call, which has got the entry at its position all the same. */
  readonly #passedOver = new Set<Recorded>();

  /** `entries` has one for each recorded call: its end, or else its BEGIN. */
  constructor(entries: readonly Entry[], hidesArgs: boolean) {
    this.#hidesArgs = hidesArgs;
    const all = entries.map((entry) => ({ entry, mark: markOf(entry.fingerprint), isTaken: false }));
    this.#all = all.toSorted(({ entry: a }, { entry: b }) => a.after - b.after || a.call - b.call);
    for (const recorded of this.#all) {
      const { entry, mark } = recorded;
      for (const key of mark ? keysOf(mark, entry.after) : [`number ${entry.call}`]) add(this.#byOrder, key, recorded);
      if (!mark) continue;
      add(this.#byPlace, mark.place, recorded);
      add(this.#byArgs, mark.args + entry.name, recorded);
    }
  }

  /** The first recorded call that was not made again. */
  get missed(): Entry | undefined {
    return this.#all.find(({ isTaken }) => !isTaken)?.entry;
  }

  /** Notes a call, and returns its entry if it has one. Throws if the journal does not fit it. */
  match(made: Made): { entry: Entry | undefined; fingerprint: string; isTwin: boolean } {
    const call: Call = { ...made, mark: this.#mark(made) };
    this.#calls.set(call.number, call);
    const entry = this.#take(
      call,
      this.#beforeHiding(call) ??
        this.#atPlace(call) ??
        this.#inOrder(call, [...keysOf(call.mark, call.after), `number ${call.number}`]),
    );
    return { entry, fingerprint: fingerprintOf(call.mark), isTwin: call.mark.isTwin };
  }

  /** True if all recorded calls were made again that the function made with at most `got` entries. */
  hasCaughtUp(got: number): boolean {
    while (this.#all[this.#awaited]?.isTaken) this.#awaited++;
    return (this.#all[this.#awaited]?.entry.after ?? Infinity) > got;
  }

  /** These calls no longer hold entries back. */
  waive(got: number): void {
    while (!this.hasCaughtUp(got)) this.#awaited++;
  }

  /**
   * For a call without an entry, while recorded calls are missing: its place may have changed with the code or the
   * arguments. Returns the only missing entry that fits. The first one of a name must be `isOverdue`, because its own
   * call may still come.
   */
  rematch(number: number, got: number, isOverdue: boolean): Entry | undefined {
    const call = this.#calls.get(number)!;
    const next = call.follows ? this.#inOrder(call, [`from ${hash(this.#previous(call), 4)}`]) : undefined;
    if (next || !(isOverdue || this.#moved.has(call.name))) return this.#take(call, next);
    const fitting: Recorded[] = [];
    for (let index = this.#awaited; (this.#all[index]?.entry.after ?? Infinity) <= got; index++) {
      const recorded = this.#all[index]!;
      if (fits(call, recorded) && !(recorded.mark?.follows && fitting.length > 0)) fitting.push(recorded);
    }
    if (fitting.length !== 1) return undefined;
    this.#moved.add(call.name);
    return this.#take(call, fitting[0]);
  }

  /** The previous call counts with the place that was recorded for it. */
  #previous({ previous }: Made): string {
    const before = this.#calls.get(previous);
    const mark = before?.recorded?.mark ?? before?.mark;
    return `${mark?.place} ${mark?.ordinal}`;
  }

  #mark(made: Made): Mark {
    const { kind, after, isLoose, follows, path } = made;
    const args = this.#hidesArgs ? "" : made.args;
    if (this.#turn.after !== after) this.#turn = { after, calls: 0 };
    const position = isLoose ? 0 : Math.min(this.#turn.calls++, COUNT_MAX);
    const previous = this.#previous(made);
    const place = placeOf(previous, made, args);
    const seen = this.#places.get(place) ?? { count: 0, isLoose };
    this.#places.set(place, seen);
    seen.isLoose ||= isLoose;
    const ordinal = Math.min(seen.count++, COUNT_MAX);
    // A publication has no result that could be swapped.
    const isTwin = ordinal > 0 && seen.isLoose && kind !== "publish";
    const hashes = { from: hash(previous, 4), path: hash(path, 4), args: hash(args, 6) };
    return { isLoose, isTwin, follows, place, ordinal, position, ...hashes };
  }

  /** Finds an entry that was recorded before encryption was turned on. */
  #beforeHiding(call: Call): Recorded | undefined {
    if (!this.#hidesArgs || call.args === "") return undefined;
    const there = this.#byPlace.get(placeOf(this.#previous(call), call, call.args)) ?? [];
    return there.some(({ mark }) => mark?.isTwin) ? undefined : there.find(({ isTaken }) => !isTaken);
  }

  #atPlace({ name, mark }: Call): Recorded | undefined {
    const there = this.#byPlace.get(mark.place) ?? [];
    const own = there.find((recorded) => recorded.mark?.ordinal === mark.ordinal);
    if (own?.isTaken || there.some((recorded) => mark.isTwin || recorded.mark?.isTwin)) {
      throw new Mistake("StepOrderChanged", twinsMessage(name));
    }
    return own;
  }

  #inOrder(call: Call, keys: readonly string[]): Recorded | undefined {
    // An entry of the same name may be taken already, if two calls have changed their order.
    const candidates = keys.flatMap((key) => this.#byOrder.get(key) ?? []);
    const there = candidates.find(({ entry, isTaken }) => !isTaken || entry.name === call.name);
    if (!there) return undefined;
    const { name, signal } = there.entry;
    if (!isSameCall(call, there.entry)) {
      if (call.isLoose && there.mark) return undefined;
      const what = call.reason ?? `${call.kind} ${call.number} is \`${call.name}\``;
      const got = signal ? ` with the signal \`${signal}\`` : "";
      throw orderChanged(`${what}, but an earlier attempt recorded \`${name}\`${got} there`);
    }
    const own = fits(call, there) ? there : undefined;
    if (!there.mark || this.#hidesArgs || there.mark.args === call.mark.args) return own;
    if (this.#passedOver.has(there)) {
      const what = `the calls of \`${name}\` have the arguments of an earlier attempt, but in another order`;
      throw orderChanged(what, true);
    }
    // Arguments may change between attempts. But those of another entry show that the calls have changed their order.
    const other = this.#byArgs.get(call.mark.args + name)?.find((recorded) => fits(call, recorded));
    if (!other) return own;
    if (!own || other.entry.after <= Math.max(call.after, there.entry.after)) return other;
    // Newer code may have recorded a later pass of a loop. The call of that pass shows it.
    this.#passedOver.add(other);
    return own;
  }

  #take(call: Call, recorded: Recorded | undefined): Entry | undefined {
    if (!recorded) return undefined;
    recorded.isTaken = true;
    call.recorded = recorded;
    return recorded.entry;
  }
}

/** Flags the entry of an encrypted result. Its value can't show that: a step may pass on a text that it can't decrypt. */
export function asEncrypted(fingerprint: string): string {
  return fingerprint.replace(/^540/, "541");
}

/** The same for the BEGIN of a call and its end. */
export function identityOf({ name, call, fingerprint }: Entry): string {
  return `${call} ${asEncrypted(fingerprint)} ${name}`;
}

export function isEncrypted(fingerprint: string): boolean {
  return fingerprint.startsWith("541") && FINGERPRINT.test(fingerprint);
}

export function twinsMessage(name: string): string {
  return (
    `two branches call \`${name}\` after they awaited something that is no call, so a later attempt can't tell whose ` +
    "result is whose. Give the calls different names, or put what the branches await into steps"
  );
}

function fits(call: Call, { entry, mark, isTaken }: Recorded): boolean {
  const paths = [call.mark.path, mark?.path ?? NO_PATH];
  const isOtherBranch = paths[0] !== paths[1] && !paths.includes(NO_PATH);
  return !isTaken && isSameCall(call, entry) && !isOtherBranch;
}

/** A BEGIN does not say which kind of call it begins. */
function isSameCall(call: Call, { kind, name, signal }: Entry): boolean {
  if (kind !== call.kind && (kind !== "begin" || call.kind === "publish")) return false;
  if (name === call.name) return true;
  // The open wait of a replay has all signals that may end it.
  const signals = signal ? (kind === "begin" ? signal.split(", ") : [signal]) : [];
  return (
    name.startsWith("receive ") && call.signals !== undefined && signals.every((one) => call.signals!.includes(one))
  );
}

/** What finds a call without its place: its position in its turn, and the call that it follows at once. */
function keysOf({ isLoose, position, follows, from }: Mark, after: number): string[] {
  return [...(isLoose ? [] : [`turn ${after} ${position}`]), ...(follows ? [`from ${from}`] : [])];
}

function placeOf(previous: string, { kind, name, path }: Made, args: string): string {
  return hash(JSON.stringify([previous, kind, name, path, args]), 12);
}

function fingerprintOf({ isLoose, isTwin, follows, place, ordinal, position, from, path, args }: Mark): string {
  const flags = Number(isLoose) + 2 * Number(isTwin) + 4 * Number(follows);
  const counts = [ordinal, position].map((count) => count.toString(16).padStart(4, "0")).join("");
  return `540${flags}${place}${counts}${from}${path}${args}`;
}

function markOf(fingerprint: string): Mark | undefined {
  const [, flags, place, ordinal = "", position = "", from = "", path = "", args = ""] =
    FINGERPRINT.exec(fingerprint) ?? [];
  if (!place) return undefined;
  const has = (flag: number) => (Number(flags) & flag) !== 0;
  const counts = { ordinal: parseInt(ordinal, 16), position: parseInt(position, 16) };
  return { isLoose: has(1), isTwin: has(2), follows: has(4), place, ...counts, from, path, args };
}

function hash(text: string, bytes: number): string {
  return createHash("sha256").update(text).digest().toString("hex", 0, bytes);
}

function add(map: Map<string, Recorded[]>, key: string, recorded: Recorded): void {
  const list = map.get(key);
  if (list) list.push(recorded);
  else map.set(key, [recorded]);
}
