// The entries of a journal: what earlier attempts have recorded, and which new ones are acknowledged.

import { branch } from "./branches.js";
import { endsCall, type Entry } from "./entry.js";
import type { Open, Recorder } from "./request.js";

export class Log {
  readonly all: Entry[] = [];
  /** The entries that end a call. The function gets these, and `after` counts them. */
  readonly ends: Entry[] = [];
  /** For each recorded call its end, or else its BEGIN with the own position in `begin`. */
  readonly calls: readonly Entry[];
  /** For each patch, how many ends the function had got when it asked. */
  readonly patches = new Map<string, number>();
  /** How many ends come before the STOP. */
  readonly stopAfter: number | undefined;
  /** With so many ends, the function does what no earlier attempt has done. */
  readonly newFrom: number;
  acknowledged: number;
  acknowledgedEnds: number;
  /** The position of the newest BEGIN of a child run that this attempt has added. */
  lastChild = 0;
  isAppending = false;
  /** Why an append has failed. There are no further ones. */
  error: Error | undefined;
  readonly #recorder: Recorder;
  readonly #onAppended: () => void;
  /** The positions of the BEGINs of cancelled child runs. */
  readonly #cancelled = new Set<number | undefined>();

  constructor(recorder: Recorder, entries: readonly Entry[], onAppended: () => void) {
    this.#recorder = recorder;
    this.#onAppended = onAppended;
    const unended = new Map<number | undefined, Entry>();
    let got = 0;
    for (const entry of entries) {
      const position = this.add(entry);
      got = Math.max(got, entry.after);
      if (entry.kind === "retry") this.#voidFailedChildren(got);
      if (entry.kind === "begin") unended.set(position, { ...entry, begin: position });
      else if (entry.kind === "retry") unended.clear();
      else if (entry.kind === "stop") this.stopAfter ??= this.ends.length;
      else if (endsCall(entry)) unended.delete(entry.begin);
    }
    this.calls = [...this.ends, ...unended.values()];
    this.newFrom = this.ends.length - Math.max(lastWake(entries, this.ends.length) - 1, 0);
    this.acknowledged = this.all.length;
    this.acknowledgedEnds = this.ends.length;
  }

  /** Drops the failures of child runs that no call has followed. `got` ends came before the last call. */
  #voidFailedChildren(got: number): void {
    this.ends.push(...this.ends.splice(got).filter(({ kind, failure }) => kind !== "wait" || !failure));
  }

  get isAcknowledged(): boolean {
    return this.acknowledged === this.all.length;
  }

  /** Returns the position of the entry, from 1. */
  add(entry: Entry): number {
    if (endsCall(entry)) this.ends.push(entry);
    if (entry.kind === "patch") this.patches.set(entry.name, entry.after);
    if (entry.kind === "cancel") this.#cancelled.add(entry.begin);
    return this.all.push(entry);
  }

  /** Adds the BEGIN of a call. */
  begin(open: Open): void {
    const { child, childInput: value } = open.request.wait ?? {};
    // Only a repairable function undoes a step that is in doubt.
    const undo = child || this.#recorder.flags?.repairable ? open.entry.undo : undefined;
    const begin = this.add({ ...open.entry, kind: "begin", undo, child, value });
    open.entry = { ...open.entry, begin };
    if (child) this.lastChild = begin;
  }

  /** Adds the CANCEL of a child run that has begun, unless it has one. */
  cancel({ entry }: Open): void {
    if (!this.#cancelled.has(entry.begin)) this.add(this.marker("cancel", entry.name, { begin: entry.begin }));
  }

  marker(kind: "cancel" | "patch", name: string, fields: Partial<Entry>): Entry {
    const { flags } = this.#recorder;
    const nowMs = this.#recorder.now();
    return { kind, name, call: 0, after: 0, fingerprint: "", startedMs: nowMs, endedMs: nowMs, ...flags, ...fields };
  }

  /** All entries so far count as acknowledged. */
  acknowledge(length = this.all.length, ends = this.ends.length): void {
    [this.acknowledged, this.acknowledgedEnds] = [length, ends];
  }

  /** Appends the new entries, unless an append is under way. */
  flush(): void {
    if (this.isAppending || this.isAcknowledged || this.error) return;
    this.isAppending = true;
    branch(undefined, () => void this.#append(this.all.length, this.ends.length));
  }

  async #append(length: number, ends: number): Promise<void> {
    try {
      await this.#recorder.append(this.acknowledged, this.all.slice(this.acknowledged, length));
      this.acknowledge(length, ends);
    } catch (error) {
      this.error = error as Error;
    }
    this.isAppending = false;
    this.#onAppended();
  }
}

/** How many of the last entries a node has appended at once. They have the same time, and a signal comes alone. */
function lastWake(entries: readonly Entry[], ends: number): number {
  const last = entries.at(-1);
  const isOfWake = ({ kind, signal, endedMs }: Entry) => kind === "wait" && !signal && endedMs === last?.endedMs;
  let [count, after] = [0, 0];
  for (const entry of entries.toReversed()) {
    after = Math.max(after, entry.after);
    // A wait that was made after an end has not ended with it.
    if (!isOfWake(entry) || after > ends - count - 1) break;
    count++;
  }
  return count;
}
