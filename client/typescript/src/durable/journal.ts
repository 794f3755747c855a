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
import type { Entry } from "./entry.js";
import { asRecorded, asStepFailed, blocks, invalidStep, orderChanged, StepFailed, StepInterrupted } from "./errors.js";
import { Log } from "./log.js";
import { Matcher, twinsMessage } from "./matching.js";
import { Interest } from "./races.js";
import { type Ending, Instead, type Open, type Recorder, type Request } from "./request.js";
import { ignoredTimer, timerMessage, watchTimers } from "./timers.js";
import { isAwaited, leftOf, OpenWaits } from "./waits.js";

/** A loop that catches all errors would never end. After so many refused calls, the function gets no more answers. */
const REFUSALS_MAX = 100;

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
  readonly #log: Log;
  readonly #waits: OpenWaits;
  /** How many ends earlier attempts have recorded. */
  readonly #replayed: number;
  /** How many ends the function has got. */
  #got = 0;
  /** No call is executed before so many entries are acknowledged: a step may act on a failure that was caught. */
  #barrier = 0;
  #calls = 0;
  #running = 0;
  #refusals = 0;
  /** Calls whose ends are in the journal. */
  readonly #takers = new Map<Entry, Open>();
  /** Calls without an end that were not executed yet. */
  #held: Open[] = [];
  /** Steps whose BEGIN is not acknowledged. */
  readonly #beginning: Open[] = [];
  /** In the order of their ends. */
  readonly #executed: Executed[] = [];
  /** Failures that the function has not got, because it has not awaited them. */
  readonly #unseen = new Set<Executed>();
  /** The failure that the function got last. It is recorded if the function goes on. */
  #undecided: Executed | undefined;
  readonly #finalErrors = new Set<unknown>();
  readonly #patches = new Map<string, boolean>();
  /** Of the STOP: the function has not got it, its next call gets it, or it has got it. */
  #stop: "recorded" | "due" | "got" | undefined;
  /** Answers that are outside the order of the journal, because the function can't go on. */
  #late: (() => void)[] = [];
  #turn: "due" | "running" | undefined;
  #isWoundUp = false;
  /** Set while the waits are polled. It is `disturbed` if the function has done something meanwhile. */
  #polling: "quiet" | "disturbed" | undefined;
  #patience: NodeJS.Timeout | undefined;
  #mistake: TaskError | undefined;
  #ending: Ending | undefined;
  #finish: ((ending: Ending) => void) | undefined;

  constructor(recorder: Recorder, entries: readonly Entry[], older: Checkpointed) {
    this.#recorder = recorder;
    this.#older = older;
    this.#log = new Log(recorder, entries, () => {
      if (this.#log.error instanceof TaskError) this.fail(this.#log.error);
      this.advance();
    });
    this.#matcher = new Matcher(this.#log.calls, recorder.hasHiddenValues);
    this.#waits = new OpenWaits(recorder, this.#log);
    this.#replayed = this.#log.ends.length;
    if (this.#log.stopAfter !== undefined) this.#stop = "recorded";
  }

  get entries(): readonly Entry[] {
    return this.#log.all;
  }

  /** True if this attempt or an earlier one has made a call. */
  get isUsed(): boolean {
    return this.#calls + this.#log.all.length + this.#older.length > 0;
  }

  /** True until the function has got all recorded ends, and has made all calls that have only a BEGIN. */
  get isReplaying(): boolean {
    if (this.#isWoundUp) return false;
    return this.#got < this.#replayed || this.#stop === "recorded" || !this.#matcher.hasCaughtUp(this.#replayed);
  }

  /** True while the function does what an earlier attempt has done. */
  get isRepeating(): boolean {
    return this.isReplaying && (this.#got < this.#log.newFrom || this.#log.newFrom === this.#replayed);
  }

  /** True if the step was cancelled, and this attempt tidies up. */
  get isStopped(): boolean {
    return this.#stop !== undefined;
  }

  /** The first recorded call that the function has not made. */
  get missed(): string | undefined {
    return this.#older.missedAfter(this.#calls) ?? this.#matcher.missed?.name;
  }

  /** True for the error of a step that no later attempt calls again. */
  isFinal(error: unknown): boolean {
    return this.#finalErrors.has(error);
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
    if (this.#isSuspended() || this.#ending) return;
    this.#ending = ending;
    if (ending.kind !== "threw" && !this.#refusal()) {
      this.#recordFailure();
      const [missed, what] = [this.missed, `the function ${ending.kind} before step ${this.#calls + 1}`];
      if (missed) this.#mistake = orderChanged(`${what}, but an earlier attempt recorded \`${missed}\` there`);
    }
    this.advance();
  }

  /** `describe` may throw a `TaskError`. The attempt then fails with it, even if the function catches it. */
  call(describe: () => Request): Promise<unknown> {
    return this.#ask((answer) => void this.#open(describe(), answer));
  }

  /** Like {@link call}, for a child run that the function may cancel. */
  start(describe: () => Request): Promise<unknown> & { cancel(): void } {
    let open: Open | undefined;
    const cancel = () => {
      if (!open || this.#isSuspended() || this.#ending || this.#refusal()) return;
      this.#recordFailure();
      this.#waits.cancelChild(open);
      this.advance();
    };
    const answer = this.#ask((given) => void (open = this.#open(describe(), given)));
    if (open) answer.whenAwaited(() => this.#interestChanged(open!, false));
    return Object.assign(answer, { cancel });
  }

  /** Ends the round. The promise settles only if that is refused. */
  continueWith(describe: () => Encoded): Promise<unknown> {
    return this.#ask((answer) => {
      if (this.#stop) this.#refuseOften(answer, cancelled());
      else this.end({ kind: "continued", input: describe() });
    });
  }

  patched(name: string): boolean {
    if (whereabouts(this).path !== "") {
      const remedy = "Ask before the branches begin, and pass the answer to them";
      throw this.fail(invalidStep(`a branch asks for the patch \`${name}\`, but only the main one may. ${remedy}`));
    }
    const known = this.#patches.get(name);
    if (known !== undefined) return known;
    const mayRecord = !this.#isSuspended() && !this.#ending && !this.#refusal();
    if (mayRecord) this.#recordFailure();
    const after = this.#log.patches.get(name);
    const isPast = this.isReplaying || this.#older.missedAfter(this.#calls) !== undefined;
    const isPatched = after === undefined ? mayRecord && !isPast : this.#got >= after;
    this.#patches.set(name, isPatched);
    if (isPatched && after === undefined) {
      this.#barrier = this.#log.add(this.#log.marker("patch", name, { after: this.#got }));
      this.advance();
    }
    return isPatched;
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
    if (!this.#turn && !refusal && !this.#ending) this.#waits.startChildren(this.#hasOpenSteps());
    this.#record();
    if (this.#turn) return;
    if (this.isReplaying && !this.#isNextDue() && this.#rematch(false)) return this.advance();
    const isDue = this.#late.length > 0 || this.#isStopDue() || this.#isNextDue() || this.#isFailureDue();
    if (isDue) this.#inTurn(() => this.#handOver());
    else if (this.isReplaying) this.#awaitRecordedCalls();
    else this.#finishIfIdle();
  }

  #refusal(): Error | undefined {
    return this.#mistake ?? this.#recorder.stopError();
  }

  /** For all that the function does. That has no effect after a suspension, so it must also end the polling. */
  #isSuspended(): boolean {
    if (this.#polling) this.#polling = "disturbed";
    return this.#polling !== undefined || this.#ending?.kind === "suspended";
  }

  #hasOpenSteps(): boolean {
    return this.#running + this.#beginning.length + this.#executed.length + this.#takers.size > 0;
  }

  #ask(act: (answer: Answer) => void, answer = new Answer()): Answer {
    if (this.#isSuspended()) return answer;
    let refusal = this.#refusal() ?? (this.#ending && ended());
    try {
      if (!refusal) act(answer);
    } catch (error) {
      refusal = this.fail(asMistake(error));
    }
    if (refusal) this.#refuseOften(answer, refusal);
    this.#resetPatience();
    // The code around this call must block before the task is suspended.
    if (!this.#turn && answer.interest) this.#inTurn(() => {});
    this.advance();
    return answer;
  }

  #open(request: Request, answer: Answer): Open {
    this.#recordFailure();
    const { kind, name, undo, signalId, reason, wait, args = "" } = request;
    const [number, after, startedMs] = [++this.#calls, this.#got, this.#recorder.now()];
    const { previous, follows, path } = whereabouts(this);
    called({ journal: this, number }, answer);
    const place = { isLoose: this.#turn !== "running", previous: previous?.number ?? 0, follows, path, args };
    const value = this.#older.match(number, name);
    const made = { kind, name, number, after, signals: wait?.signals, reason, ...place };
    const { entry: recorded, fingerprint, isTwin } = this.#matcher.match(made);
    if (isTwin) this.#recorder.log(twinsMessage(name));
    const times = { startedMs, endedMs: startedMs };
    const entry = { kind, name, call: number, after, fingerprint, undo, signalId, ...times, ...this.#recorder.flags };
    const open: Open = { request, answer, number, entry };
    if (wait) this.#follow(open);
    if (value !== undefined) {
      this.#answer(open, { ...entry, value });
    } else if (!this.#take(open, recorded)) {
      const isCancelled = this.#stop === "due" || (this.#stop === "got" && wait);
      if (this.#stop === "due") this.#stop = "got";
      if (isCancelled) this.#refuseOften(answer, cancelled());
      else this.#held.push(open);
    }
    return open;
  }

  /** Gives a call its recorded entry. Returns true if that is its end. */
  #take(open: Open, recorded: Entry | undefined): boolean {
    if (recorded?.kind !== "begin") return recorded !== undefined && Boolean(this.#takers.set(recorded, open));
    const { name, call, after, fingerprint, begin } = recorded;
    open.begun = recorded;
    open.entry = { ...open.entry, name, call, after, fingerprint, begin };
    return false;
  }

  #follow(open: Open): void {
    const interest = (open.answer.interest ??= new Interest());
    interest.onChange = (isLost) => this.#interestChanged(open, isLost);
    interest.onRace = (stretch) => (open.race = { stretch, got: this.#got });
    this.#waits.made(open);
  }

  #interestChanged(open: Open, isLost: boolean): void {
    if (this.#isSuspended()) return;
    this.#waits.interestChanged(open, isLost);
    if (!isLost && !this.#turn) this.#inTurn(() => {});
  }

  /** Fails if a timer was meant to end a wait. One that may have another purpose is only logged. */
  #checkTimers(awaited: readonly Open[]): void {
    // An entry that the function has got since then may have won the race.
    const racedIn = awaited.flatMap(({ race }) => (race?.got === this.#got ? race.stretch : []));
    const waitMs = Math.min(...awaited.map((open) => leftOf(this.#waits.waitOf(open), this.#recorder.now())));
    const timer = ignoredTimer(this, waitMs, racedIn);
    if (timer?.isRival) this.fail(invalidStep(timerMessage(awaited[0]!.entry.name, timer.ms)));
    else if (timer) this.#recorder.log(timerMessage(awaited[0]!.entry.name, timer.ms));
  }

  #executeHeld(): void {
    // A step may make this method run again.
    while (!this.#mistake && this.#log.acknowledged >= (this.#beginning[0]?.entry.begin ?? Infinity)) {
      this.#begin(this.#beginning.shift()!);
    }
    while (!this.isReplaying && this.#log.acknowledged >= this.#barrier && !this.#mistake) {
      // A node may refuse the start of a child run. The result of a later step would be lost with it.
      if (this.#held[0]?.request.execute && this.#log.acknowledged < this.#log.lastChild) return;
      const open = this.#held.shift();
      if (!open) return;
      try {
        if (!open.begun) open.request.check?.();
        if (!this.#recorder.onlyReplays) this.#begin(open);
      } catch (error) {
        this.#refuse(open.answer, this.fail(asMistake(error)));
        this.#windUp(this.#mistake);
      }
    }
  }

  #begin(open: Open): void {
    const { execute, begins, atMostOnce, name } = open.request;
    if (!execute) return this.#ending && !begins ? undefined : this.#waits.add(open);
    if (begins && !open.entry.begin) {
      this.#log.begin(open);
      return void this.#beginning.push(open);
    }
    const interrupted = () => {
      const what = `an earlier attempt has begun the step \`${name}\`, which is called at most once`;
      return Promise.reject(new StepInterrupted(`${what}. Find out whether it had its effect`));
    };
    branch(undefined, () => void this.#execute(open, atMostOnce && open.begun ? interrupted : execute));
  }

  async #execute(open: Open, execute: () => Promise<Encoded>): Promise<void> {
    this.#running++;
    try {
      const value = await execute();
      this.#executed.push({ open, entry: { ...open.entry, value, endedMs: this.#recorder.now() } });
    } catch (thrown) {
      const original = asStepFailed(thrown);
      const entry = { ...open.entry, undo: undefined, failure: this.#recorder.failureOf(original) };
      const error = asRecorded(original, entry.failure);
      const failed = { open, entry: { ...entry, endedMs: this.#recorder.now() }, error };
      if (open.request.atMostOnce) this.#finalErrors.add(error);
      // A further call would record a mistake, and corrected code could no longer replace it.
      const mayBlock = open.entry.repairable && !open.request.atMostOnce;
      if (mayBlock && error instanceof StepFailed && blocks(error)) this.#refuse(open.answer, this.fail(error));
      else this.#holdUntilAwaited(failed);
    }
    this.#running--;
    this.advance();
  }

  #holdUntilAwaited(failed: Executed): void {
    this.#unseen.add(failed);
    failed.open.answer.whenAwaited(() => {
      this.#unseen.delete(failed);
      this.#executed.push(failed);
      this.advance();
    });
  }

  /** Appends results in the order of their ends. A failure holds back those after it, until the function has got it. */
  #record(): void {
    if (!this.#turn && this.#executed.length > 0) this.#recordFailure();
    while (this.#executed[0] && !this.#executed[0].entry.failure && !this.#undecided) {
      const { open, entry } = this.#executed.shift()!;
      this.#log.add(entry);
      this.#takers.set(entry, open);
    }
    const { error, isAcknowledged, ends } = this.#log;
    if (!error || isAcknowledged) return this.#log.flush();
    this.#log.acknowledge();
    this.#got = ends.length;
    const refused = [...this.#takers.values(), ...this.#beginning.splice(0)];
    for (const { answer } of refused) this.#refuse(answer, this.#mistake ?? error);
    this.#takers.clear();
  }

  #recordFailure(): void {
    const failed = this.#undecided;
    this.#undecided = undefined;
    if (!failed) return;
    this.#finalErrors.add(failed.error);
    this.#barrier = this.#log.add(failed.entry);
    this.#got = this.#log.ends.length;
  }

  #isStopDue(): boolean {
    return this.#stop === "recorded" && this.#got === this.#log.stopAfter && !this.#isWoundUp;
  }

  #isNextDue(): boolean {
    const next = this.#log.ends[this.#got];
    if (!next || this.#got >= this.#log.acknowledgedEnds || !this.#takers.has(next)) return false;
    return this.#got >= this.#replayed || this.#matcher.hasCaughtUp(this.#got);
  }

  #isFailureDue(): boolean {
    const { ends, isAcknowledged } = this.#log;
    return this.#executed[0]?.entry.failure !== undefined && this.#got === ends.length && isAcknowledged;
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
    } else if (this.#isStopDue()) {
      this.#stop = this.#held.some(isAwaited) ? "got" : "due";
      for (const { answer } of this.#held.splice(0)) answer.reject(cancelled());
    } else if (this.#isNextDue()) {
      const entry = this.#log.ends[this.#got++]!;
      this.#answer(this.#takers.get(entry)!, entry);
      this.#takers.delete(entry);
    } else if (this.#isFailureDue()) {
      const failed = this.#executed.shift()!;
      if (this.#refusal()) this.wasInterrupted = true;
      else if (!this.#ending) this.#undecided = failed;
      failed.open.answer.reject(failed.error);
    }
  }

  #answer(open: Open, entry: Entry): void {
    const { request, answer } = open;
    if (request.wait) this.#waits.ended(open);
    try {
      const got = request.read(entry, entry.begin ? this.#log.all[entry.begin - 1] : undefined);
      if (!(got instanceof Instead)) return answer.resolve(got);
      branch({ journal: this, number: open.number }, () => {
        void this.call(() => got.first);
        this.#ask(() => void this.#open(got.second, answer), answer);
      });
    } catch (error) {
      answer.reject(error);
    }
  }

  #refuseOften(answer: Answer, error: Error): void {
    if (++this.#refusals <= REFUSALS_MAX) this.#refuse(answer, error);
    else this.end({ kind: "threw", error });
  }

  #refuse(answer: Answer, error: Error): void {
    this.wasInterrupted ||= !this.#ending;
    this.#late.push(() => answer.reject(error));
  }

  /** The function has ended or must stop, so the order no longer matters. Its branches get their answers, and can end. */
  #windUp(refusal: Error | undefined): void {
    if (this.#polling || this.#ending?.kind === "suspended") return;
    this.#isWoundUp = true;
    // The function has acted on this failure, but has not made another call.
    this.#undecided = undefined;
    for (; this.#got < this.#replayed; this.#got++) {
      const entry = this.#log.ends[this.#got]!;
      const open = this.#takers.get(entry);
      this.#takers.delete(entry);
      if (open && refusal) this.#refuse(open.answer, refusal);
      else if (open) this.#late.push(() => this.#answer(open, entry));
    }
    // A step that the function has called without awaiting it is still executed.
    if (!refusal && this.#ending?.kind !== "threw") return;
    const refused = [...this.#held.splice(0), ...(refusal ? this.#beginning.splice(0) : [])];
    this.wasInterrupted ||= refusal !== undefined && refused.length > 0;
    for (const { answer } of refused) this.#refuse(answer, refusal ?? ended());
    for (const { answer } of this.#waits.drop()) if (refusal) this.#refuse(answer, refusal);
  }

  /** Returns true if a call has got an entry. */
  #rematch(isOverdue: boolean): boolean {
    let isFound = false;
    this.#held = this.#held.filter((open) => {
      const entry = open.begun ? undefined : this.#matcher.rematch(open.number, this.#got, isOverdue);
      isFound ||= entry !== undefined;
      return !this.#take(open, entry);
    });
    return isFound;
  }

  #awaitRecordedCalls(): void {
    // Without an open call, the function waits for something else, and that may take any time.
    if (this.#patience || this.#takers.size + this.#held.length === 0) return;
    this.#patience = setTimeout(() => {
      this.#patience = undefined;
      const next = this.#got < this.#replayed ? this.#log.ends[this.#got] : this.#matcher.missed;
      if (next && this.isReplaying && !this.#rematch(true)) {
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
    if (!finish || this.#polling || this.#running > 0 || this.#log.isAppending || this.#executed.length > 0) return;
    if (!this.#ending) return this.#suspend();
    this.#finish = undefined;
    this.#resetPatience();
    for (const { entry } of this.#unseen) {
      this.#recorder.log(`the step \`${entry.name}\` has failed, and was not awaited: ${entry.failure?.message}`);
    }
    finish(this.#mistake ? { kind: "threw", error: this.#mistake } : this.#ending);
  }

  #suspend(): void {
    const awaited = this.#waits.awaited;
    if (awaited.length === 0 && !this.#recorder.onlyReplays) return;
    this.#recordFailure();
    this.#waits.startTimes(awaited);
    if (!this.#log.isAcknowledged) return this.advance();
    if (awaited.length > 0) this.#checkTimers(awaited);
    if (this.#mistake) return this.end({ kind: "threw", error: this.#mistake });
    const list = () => (this.#polling === "disturbed" ? undefined : this.#waits.poll(awaited));
    const polled = branch(undefined, () => this.#recorder.poll?.(this.#log.all.length, list));
    if (!polled) return this.#endPolling(awaited, []);
    this.#polling = "quiet";
    branch(undefined, () => void polled.then((entries) => this.#endPolling(awaited, entries)));
  }

  #endPolling(awaited: readonly Open[], entries: readonly Entry[]): void {
    const over = this.#polling === "quiet" ? this.#waits.endedBy(entries, awaited) : [];
    this.#polling = undefined;
    if (over.length === 0) this.#ending = { kind: "suspended", ...this.#waits.suspension(awaited) };
    for (const [index, open] of over.entries()) {
      this.#log.add(entries[index]!);
      this.#takers.set(entries[index]!, open);
      this.#waits.ended(open);
    }
    this.#log.acknowledge();
    this.advance();
  }
}

function asMistake(error: unknown): TaskError {
  return error instanceof TaskError ? error : invalidStep(String(error));
}

function ended(): Error {
  return new CancelledError({ message: "the function of the task has ended" });
}

function cancelled(): Error {
  return new CancelledError({ message: "the step was cancelled" });
}
