// One attempt of a function with its journal (docs/design/journal.md): when a call is executed, when its entry is
// recorded, and when the function gets it. It has no I/O, so a worker and `play` use the same code.
//
// The function gets one entry in each *turn*. A turn lasts until the code that it wakes has blocked again.

import { clearTimeout, setImmediate, setTimeout } from "node:timers";
import type { Encoded } from "../payload.js";
import { CancelledError, TaskError } from "../worker/errors.js";
import { Answer } from "./answer.js";
import { branch, called, whereabouts } from "./branches.js";
import type { Checkpointed } from "./checkpointed.js";
import type { Entry, Failed, Kind, Suspension, Wait } from "./entry.js";
import { asRecorded, asStepFailed, invalidStep, orderChanged } from "./errors.js";
import { Matcher, twinsMessage } from "./matching.js";
import { ignoredTimer, racingStretch, timerMessage, watchTimers } from "./timers.js";

/** A loop that catches all errors would never end. After so many refused calls, the function gets no more answers. */
const REFUSALS_MAX = 100;

/** What a journal needs of its attempt. */
export interface Recorder {
  /** False if only the results of steps are stored, in the checkpoint. */
  readonly hasJournal: boolean;
  /** True if steps have the results and failures of version 0.3.0. */
  readonly isCompat: boolean;
  /** How long an entry is held back for a recorded call that does not come. */
  readonly patienceMs: number;
  now(): number;
  /** The error for calls, if the attempt must stop. */
  stopError(): Error | undefined;
  /** Resolves when the entries are acknowledged. It is not called again before. */
  append(offset: number, entries: readonly Entry[]): Promise<void>;
  failureOf(error: Error & { readonly type: string }): Failed;
  log(line: string): void;
}

/** A call as the function makes it. It has either `execute` or `wait`. */
export interface Request {
  readonly kind: Kind;
  readonly name: string;
  /** Describes the arguments. */
  readonly args?: string;
  readonly undo?: string | undefined;
  readonly execute?: () => Promise<Encoded>;
  readonly wait?: Wait;
  /** Returns or throws what the function gets for the entry. */
  read(entry: Entry): unknown;
}

export type Ending =
  | { readonly kind: "returned"; readonly value: unknown }
  | { readonly kind: "threw"; readonly error: unknown }
  | ({ readonly kind: "suspended" } & Suspension);

/** A call whose promise is not settled. `entry` has no result. */
interface Open {
  readonly request: Request;
  readonly answer: Answer;
  readonly entry: Entry;
  /** Of a wait: when it has entered a race. */
  race?: { readonly stretch: number; readonly got: number };
}

/** A call that was executed, and is not in the journal yet. */
interface Executed {
  readonly open: Open;
  readonly entry: Entry;
  /** What the function gets if the entry has a failure. */
  readonly error?: unknown;
}

export class Journal {
  /** True if a call was refused or has failed because the attempt must stop. The function may have caught that. */
  wasInterrupted = false;
  readonly #recorder: Recorder;
  readonly #older: Checkpointed;
  readonly #matcher: Matcher;
  readonly #entries: Entry[];
  /** How many entries earlier attempts have recorded. */
  readonly #replayed: number;
  #acknowledged: number;
  #got = 0;
  /** No call is executed before so many entries are acknowledged: a step may act on a failure that was caught. */
  #barrier = 0;
  #calls = 0;
  #running = 0;
  #refusals = 0;
  /** Calls whose entries are in the journal. */
  readonly #takers = new Map<Entry, Open>();
  /** Calls without an entry that were not executed yet. */
  #held: Open[] = [];
  /** In the order of their ends. */
  readonly #executed: Executed[] = [];
  /** Failures that the function has not got, because it has not awaited them. */
  readonly #unseen = new Set<Executed>();
  /** The failure that the function got last. It is recorded if the function goes on. */
  #undecided: Executed | undefined;
  readonly #recordedErrors = new Set<unknown>();
  #wait: Open | undefined;
  /** Answers that are outside the order of the journal, because the function can't go on. */
  #late: (() => void)[] = [];
  #turn: "due" | "running" | undefined;
  #isAppending = false;
  #appendError: Error | undefined;
  #patience: NodeJS.Timeout | undefined;
  #mistake: TaskError | undefined;
  #ending: Ending | undefined;
  #finish: ((ending: Ending) => void) | undefined;

  constructor(recorder: Recorder, entries: readonly Entry[], older: Checkpointed) {
    this.#recorder = recorder;
    this.#older = older;
    this.#matcher = new Matcher(entries);
    this.#entries = [...entries];
    this.#replayed = this.#acknowledged = entries.length;
  }

  get entries(): readonly Entry[] {
    return this.#entries;
  }

  /** True if this attempt or an earlier one has made a call. */
  get isUsed(): boolean {
    return this.#calls + this.#replayed + this.#older.length > 0;
  }

  /** True for the error of a step that all later attempts get, too. */
  isRecorded(error: unknown): boolean {
    return this.#recordedErrors.has(error);
  }

  /** Runs the function. Resolves when it has ended or waits, no step runs, and all entries are acknowledged. */
  run(main: () => unknown): Promise<Ending> {
    return new Promise((finish) => {
      this.#finish = finish;
      watchTimers(this);
      this.#inTurn(() => {
        branch({ journal: this, number: 0 }, async () => main()).then(
          (value) => this.end({ kind: "returned", value }),
          (error: unknown) => this.end({ kind: "threw", error }),
        );
      });
    });
  }

  /** Only the first end counts. */
  end(ending: Ending): void {
    if (this.#ending) return;
    this.#ending = ending;
    if (ending.kind === "returned" && !this.#refusal()) {
      this.#recordFailure();
      const missed = this.#older.missedAfter(this.#calls) ?? this.#matcher.missed?.name;
      const what = `the function returned before step ${this.#calls + 1}`;
      if (missed) this.#mistake = orderChanged(`${what}, but an earlier attempt recorded \`${missed}\` there`);
    }
    this.advance();
  }

  /** `describe` may throw a `TaskError`. The attempt then fails with it, even if the function catches it. */
  call(describe: () => Request): Promise<unknown> {
    const answer = new Answer();
    if (this.#ending?.kind === "suspended") return answer;
    let refusal = this.#refusal() ?? (this.#ending && ended());
    try {
      if (!refusal) this.#open(describe(), answer);
    } catch (error) {
      refusal = this.fail(error instanceof TaskError ? error : invalidStep(String(error)));
    }
    if (refusal && ++this.#refusals <= REFUSALS_MAX) this.#refuse(answer, refusal);
    else if (refusal) this.end({ kind: "threw", error: refusal });
    this.#resetPatience();
    // The code around this call must block before the task is suspended.
    if (!this.#turn && this.#held.at(-1)?.request.wait) this.#inTurn(() => {});
    this.advance();
    return answer;
  }

  /** The attempt fails with the first such mistake, which is returned. */
  fail(mistake: TaskError): TaskError {
    return (this.#mistake ??= mistake);
  }

  /** Does all that is possible now. It must also be called when the attempt is told to stop. */
  advance(): void {
    const refusal = this.#refusal();
    if (refusal || this.#ending) this.#windUp(refusal);
    this.#executeHeld();
    this.#record();
    if (this.#turn) return;
    if (this.#got < this.#replayed && !this.#isNextDue()) this.#rematch(false);
    if (this.#late.length > 0 || this.#isNextDue() || this.#isFailureDue()) this.#inTurn(() => this.#handOver());
    else if (this.#got < this.#replayed) this.#awaitRecordedCalls();
    else this.#finishIfIdle();
  }

  #refusal(): Error | undefined {
    return this.#mistake ?? this.#recorder.stopError();
  }

  #open(request: Request, answer: Answer): void {
    this.#recordFailure();
    const { kind, name, undo, args = "" } = request;
    const [number, after, startedMs] = [++this.#calls, this.#got, this.#recorder.now()];
    const { previous, follows, path } = whereabouts(this);
    called({ journal: this, number }, answer);
    const isLoose = this.#turn !== "running";
    const value = this.#older.match(number, name);
    const made = { kind, name, number, after, isLoose, previous: previous?.number ?? 0, follows, path, args };
    const { entry: recorded, fingerprint, isTwin } = this.#matcher.match(made);
    if (isTwin) this.#recorder.log(twinsMessage(name));
    const entry = { kind, name, call: number, after, fingerprint, undo, startedMs, endedMs: startedMs };
    const open = { request, answer, entry };
    if (request.wait && !recorded) answer.onTaken = () => this.#noteRace(open);
    if (value !== undefined) this.#answer(open, { ...entry, value });
    else if (recorded) this.#takers.set(recorded, open);
    else this.#held.push(open);
  }

  #noteRace(open: Open): void {
    const stretch = racingStretch();
    if (stretch !== undefined) open.race = { stretch, got: this.#got };
  }

  /** Fails if a timer was meant to end the wait. One that may have another purpose is only logged. */
  #checkTimers({ entry, request, race }: Open): void {
    // An entry that the function has got since then may have won the race.
    const racedIn = race?.got === this.#got ? race.stretch : undefined;
    const timer = ignoredTimer(this, request.wait ?? {}, this.#recorder.now(), racedIn);
    if (timer?.isRival) this.fail(invalidStep(timerMessage(entry.name, timer.ms)));
    else if (timer) this.#recorder.log(timerMessage(entry.name, timer.ms));
  }

  #executeHeld(): void {
    // A step may make this method run again.
    while (this.#got >= this.#replayed && this.#acknowledged >= this.#barrier && !this.#mistake) {
      const open = this.#held.shift();
      if (!open) return;
      const { execute, name } = open.request;
      if (execute) {
        branch(undefined, () => void this.#execute(open, execute));
      } else if (this.#wait && !this.#ending) {
        const what = `\`${name}\` begins while \`${this.#wait.entry.name}\` is open`;
        const remedy = "Use ctx.receive with several names and a timeout, or a child workflow with for_each";
        this.#refuse(open.answer, this.fail(invalidStep(`${what}, but a function has one wait at a time. ${remedy}`)));
        this.#windUp(this.#mistake);
      } else {
        this.#wait = open;
      }
    }
  }

  async #execute(open: Open, execute: () => Promise<Encoded>): Promise<void> {
    this.#running++;
    try {
      const value = await execute();
      this.#executed.push({ open, entry: { ...open.entry, value, endedMs: this.#recorder.now() } });
    } catch (thrown) {
      const { isCompat } = this.#recorder;
      // `asStepFailed` changes an error, so it gets only the message of one that must stay as it is.
      const original = asStepFailed(isCompat && thrown instanceof Error ? thrown.message : thrown);
      const entry = { ...open.entry, undo: undefined, failure: this.#recorder.failureOf(original) };
      const error = isCompat ? thrown : asRecorded(original, entry.failure);
      const failed = { open, entry: { ...entry, endedMs: this.#recorder.now() }, error };
      this.#unseen.add(failed);
      open.answer.whenAwaited(() => {
        this.#unseen.delete(failed);
        this.#executed.push(failed);
        this.advance();
      });
    }
    this.#running--;
    this.advance();
  }

  /** Appends results in the order of their ends. A failure holds back those after it, until the function has got it. */
  #record(): void {
    if (!this.#turn && this.#executed.length > 0) this.#recordFailure();
    while (this.#executed[0] && !this.#executed[0].entry.failure && !this.#undecided) {
      const { open, entry } = this.#executed.shift()!;
      this.#entries.push(entry);
      this.#takers.set(entry, open);
    }
    const [offset, length] = [this.#acknowledged, this.#entries.length];
    if (this.#isAppending || offset === length) return;
    if (this.#appendError) {
      this.#got = this.#acknowledged = length;
      for (const { answer } of this.#takers.values()) this.#refuse(answer, this.#appendError);
      return this.#takers.clear();
    }
    this.#isAppending = true;
    branch(undefined, () => void this.#append(offset, length));
  }

  async #append(offset: number, length: number): Promise<void> {
    try {
      await this.#recorder.append(offset, this.#entries.slice(offset, length));
      this.#acknowledged = length;
    } catch (error) {
      this.#appendError = error instanceof TaskError ? this.fail(error) : (error as Error);
    }
    this.#isAppending = false;
    this.advance();
  }

  #recordFailure(): void {
    const failed = this.#undecided;
    this.#undecided = undefined;
    if (!failed || !this.#recorder.hasJournal) return;
    this.#recordedErrors.add(failed.error);
    this.#got = this.#barrier = this.#entries.push(failed.entry);
  }

  #isNextDue(): boolean {
    const next = this.#entries[this.#got];
    if (!next || this.#got >= this.#acknowledged || !this.#takers.has(next)) return false;
    return this.#got >= this.#replayed || this.#matcher.hasCaughtUp(this.#got);
  }

  #isFailureDue(): boolean {
    const { length } = this.#entries;
    return this.#executed[0]?.entry.failure !== undefined && this.#got === length && this.#acknowledged === length;
  }

  #inTurn(act: () => void): void {
    this.#turn = "due";
    setImmediate(() => {
      this.#turn = "running";
      act();
    });
    // Between these two, Node.js runs all reactions of promises, but no timer and no I/O.
    setImmediate(() => {
      this.#turn = undefined;
      this.advance();
    });
  }

  #handOver(): void {
    this.#resetPatience();
    if (this.#late.length > 0) {
      for (const settle of this.#late.splice(0)) settle();
    } else if (this.#isNextDue()) {
      const entry = this.#entries[this.#got++]!;
      this.#answer(this.#takers.get(entry)!, entry);
      this.#takers.delete(entry);
    } else if (this.#isFailureDue()) {
      const failed = this.#executed.shift()!;
      if (this.#refusal()) this.wasInterrupted = true;
      else if (!this.#ending) this.#undecided = failed;
      failed.open.answer.reject(failed.error);
    }
  }

  #answer({ request, answer }: Open, entry: Entry): void {
    try {
      answer.resolve(request.read(entry));
    } catch (error) {
      answer.reject(error);
    }
  }

  #refuse(answer: Answer, error: Error): void {
    this.wasInterrupted ||= !this.#ending;
    this.#late.push(() => answer.reject(error));
  }

  /** The function has ended or must stop, so the order no longer matters. Its branches get their answers, and can end. */
  #windUp(refusal: Error | undefined): void {
    if (this.#ending?.kind === "suspended") return;
    // The function has acted on this failure, but has not made another call.
    this.#undecided = undefined;
    for (; this.#got < this.#replayed; this.#got++) {
      const entry = this.#entries[this.#got]!;
      const open = this.#takers.get(entry);
      this.#takers.delete(entry);
      if (open && refusal) this.#refuse(open.answer, refusal);
      else if (open) this.#late.push(() => this.#answer(open, entry));
    }
    // A step that the function has called without awaiting it is still executed.
    if (!refusal && this.#ending?.kind === "returned") return;
    this.wasInterrupted ||= refusal !== undefined && this.#held.length > 0;
    for (const { answer } of this.#held.splice(0)) this.#refuse(answer, refusal ?? ended());
    if (this.#wait && refusal) this.#refuse(this.#wait.answer, refusal);
    this.#wait = undefined;
  }

  #rematch(isOverdue: boolean): boolean {
    const { length } = this.#held;
    this.#held = this.#held.filter((open) => {
      const entry = this.#matcher.rematch(open.entry.call, this.#got, isOverdue);
      if (entry) this.#takers.set(entry, open);
      return !entry;
    });
    return this.#held.length < length;
  }

  #awaitRecordedCalls(): void {
    // Without an open call, the function waits for something else, and that may take any time.
    if (this.#patience || this.#takers.size + this.#held.length === 0) return;
    this.#patience = setTimeout(() => {
      this.#patience = undefined;
      const next = this.#entries[this.#got];
      if (next && this.#got < this.#replayed && !this.#rematch(true)) {
        // The branch of this call may only be slow, so another attempt may succeed.
        const what = `an earlier attempt recorded \`${next.name}\`, but the function has not called it again`;
        if (this.#takers.has(next)) this.#matcher.waive(this.#got);
        else this.fail(orderChanged(what, true));
      }
      this.advance();
    }, this.#recorder.patienceMs);
  }

  #resetPatience(): void {
    clearTimeout(this.#patience);
    this.#patience = undefined;
  }

  #finishIfIdle(): void {
    const finish = this.#finish;
    if (!finish || this.#running > 0 || this.#isAppending || this.#executed.length > 0) return;
    if (!this.#ending && this.#wait) {
      if (this.#undecided) {
        this.#recordFailure();
        return this.advance();
      }
      this.#checkTimers(this.#wait);
      if (this.#mistake) return this.end({ kind: "threw", error: this.#mistake });
      const { entry, request } = this.#wait;
      this.#ending = { kind: "suspended", journalLength: this.#entries.length, entry, wait: request.wait ?? {} };
    }
    if (!this.#ending) return;
    this.#finish = undefined;
    this.#resetPatience();
    for (const { entry } of this.#unseen) {
      this.#recorder.log(`the step \`${entry.name}\` has failed, and was not awaited: ${entry.failure?.message}`);
    }
    finish(this.#mistake ? { kind: "threw", error: this.#mistake } : this.#ending);
  }
}

function ended(): Error {
  return new CancelledError({ message: "the function of the task has ended" });
}
