// Decides which recorded entry belongs to a call (docs/design/journal.md, rules 4 to 6). It has no I/O and no clock.
//
// The number of a call is enough while a function awaits only calls. A call that it makes after a fetch or a timer is
// *loose*: its number depends on the time. So each call also has a *place*, which doesn't: a hash of the previous call of
// its branch, its name, its indexes in `Promise.all`, and its arguments. Calls with the same place are *twins* if one is
// loose. Nothing tells twins apart, so they never get an entry.

import { createHash } from "node:crypto";
import { TaskError } from "../worker/errors.js";
import type { Entry, Kind } from "./entry.js";
import { orderChanged } from "./errors.js";

/** What is known of a call when it is made. */
export interface Made {
  readonly kind: Kind;
  readonly name: string;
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

/** The content of a fingerprint. `path` and `args` are hashes. */
interface Mark {
  readonly isLoose: boolean;
  readonly isTwin: boolean;
  readonly follows: boolean;
  readonly place: string;
  /** How many earlier calls have the same place. */
  readonly ordinal: number;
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

/** The first byte is "T". Then come flags, place, ordinal, path and arguments. */
const FINGERPRINT = /^540([0-7])(\w{24})(\w{8})(\w{8})(\w{12})$/;
const NO_PATH = hash("", 4);

export class Matcher {
  readonly #calls = new Map<number, Call>();
  readonly #places = new Map<string, { count: number; isLoose: boolean }>();
  readonly #byPlace = new Map<string, Recorded[]>();
  readonly #byNumber = new Map<number, Recorded[]>();
  readonly #byArgs = new Map<string, Recorded[]>();
  /** In the order in which the calls were made. */
  readonly #all: Recorded[];
  /** Nothing before this index of `#all` holds an entry back. */
  #awaited = 0;
  /** Names whose places have turned out to differ from the recorded ones. */
  readonly #moved = new Set<string>();

  constructor(entries: readonly Entry[]) {
    const all = entries.map((entry) => ({ entry, mark: markOf(entry.fingerprint), isTaken: false }));
    this.#all = all.toSorted(({ entry: a }, { entry: b }) => a.after - b.after || a.call - b.call);
    for (const recorded of this.#all) {
      const { entry, mark } = recorded;
      add(this.#byNumber, entry.call, recorded);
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
    const entry = this.#take(call, this.#atPlace(call) ?? this.#atNumber(call));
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
    const next = call.follows ? this.#atNumber(call) : undefined;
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

  #mark({ kind, name, isLoose, previous, follows, path, args }: Made): Mark {
    const before = this.#calls.get(previous);
    const from = before?.recorded?.mark ?? before?.mark;
    const place = hash(JSON.stringify([from?.place, from?.ordinal, kind, name, path, args]), 12);
    const seen = this.#places.get(place) ?? { count: 0, isLoose };
    this.#places.set(place, seen);
    seen.isLoose ||= isLoose;
    const ordinal = seen.count++;
    // A publication has no result that could be swapped.
    const isTwin = ordinal > 0 && seen.isLoose && kind !== "publish";
    return { isLoose, isTwin, follows, place, ordinal, path: hash(path, 4), args: hash(args, 6) };
  }

  #atPlace({ name, mark }: Call): Recorded | undefined {
    const there = this.#byPlace.get(mark.place) ?? [];
    const own = there.find((recorded) => recorded.mark?.ordinal === mark.ordinal);
    if (own?.isTaken || there.some((recorded) => mark.isTwin || recorded.mark?.isTwin)) {
      throw new TaskError("StepOrderChanged", twinsMessage(name), { retryable: false });
    }
    return own;
  }

  #atNumber(call: Call): Recorded | undefined {
    const before = call.follows ? this.#calls.get(call.previous)?.recorded : undefined;
    // An entry of the same name may be taken already, if two calls have changed their order.
    const at = (number: number, isLike: (mark: Mark, entry: Entry) => boolean) =>
      this.#byNumber.get(number)?.find(({ entry, mark, isTaken }) => {
        return (!isTaken || entry.name === call.name) && (!mark || isLike(mark, entry));
      });
    const there =
      at(call.number, (mark, { after }) => !call.isLoose && !mark.isLoose && after === call.after) ??
      (before && at(before.entry.call + 1, (mark) => mark.follows));
    if (!there) return undefined;
    const { kind, name } = there.entry;
    if (kind !== call.kind || name !== call.name) {
      if (call.isLoose && there.mark) return undefined;
      const what = `${call.kind} ${call.number} is \`${call.name}\``;
      throw orderChanged(`${what}, but an earlier attempt recorded \`${name}\` there`);
    }
    // Arguments may change between attempts. But those of another entry show that the calls have changed their order.
    const hasOtherArgs = there.mark !== undefined && there.mark.args !== call.mark.args;
    const other = hasOtherArgs && this.#byArgs.get(call.mark.args + name)?.find((recorded) => fits(call, recorded));
    return other || (fits(call, there) ? there : undefined);
  }

  #take(call: Call, recorded: Recorded | undefined): Entry | undefined {
    if (!recorded) return undefined;
    recorded.isTaken = true;
    call.recorded = recorded;
    return recorded.entry;
  }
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
  return !isTaken && entry.kind === call.kind && entry.name === call.name && !isOtherBranch;
}

function fingerprintOf({ isLoose, isTwin, follows, place, ordinal, path, args }: Mark): string {
  const flags = Number(isLoose) + 2 * Number(isTwin) + 4 * Number(follows);
  return `540${flags}${place}${ordinal.toString(16).padStart(8, "0")}${path}${args}`;
}

function markOf(fingerprint: string): Mark | undefined {
  const [, flags, place, ordinal = "", path = "", args = ""] = FINGERPRINT.exec(fingerprint) ?? [];
  if (!place) return undefined;
  const has = (flag: number) => (Number(flags) & flag) !== 0;
  return { isLoose: has(1), isTwin: has(2), follows: has(4), place, ordinal: parseInt(ordinal, 16), path, args };
}

function hash(text: string, bytes: number): string {
  return createHash("sha256").update(text).digest().toString("hex", 0, bytes);
}

function add<Key>(map: Map<Key, Recorded[]>, key: Key, recorded: Recorded): void {
  const list = map.get(key);
  if (list) list.push(recorded);
  else map.set(key, [recorded]);
}
