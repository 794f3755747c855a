// A run in memory. Its attempts are those of a worker. This file has what a cluster would do between them.

import type { Entry, Failed, ListedWait, Suspension, Waits } from "../durable/entry.js";
import { toUndo } from "../durable/undo.js";
import { leftOf } from "../durable/waits.js";
import { ConfigurationError, QuorusError } from "../errors.js";
import { type Encoded, encode } from "../payload.js";
import { Attempt, type Host } from "../worker/attempt.js";
import { undoTaskOf } from "../worker/contexts.js";
import { execute } from "../worker/execute.js";
import { isAppend, type Outcome, type Report } from "../worker/protocol.js";
import { isTask, nameOfChild, type Task } from "../worker/task.js";
import { assignmentFor, toolsFor } from "./memory.js";
import type { Sent, Stage } from "./stage.js";

/** The default of a cluster. */
const ATTEMPTS_MAX = 3;
const CHILD_CANCELLED: Failed = { type: "QuorusChildFailed", message: "the child run ended as cancelled" };

type Ending = "succeeded" | "failed" | "cancelled";

/** A child run, with the entry that will end its call. */
interface Child {
  readonly run: Run;
  readonly entry: Entry;
}

/** When a wait ends, unless another one is first. */
interface End {
  readonly atMs: number;
  readonly entry: Entry;
  readonly signal?: Sent;
}

export class Run implements Host {
  readonly encryption = undefined;
  readonly isStopping = false;
  readonly published: Entry[] = [];
  journal: Entry[] = [];
  round = 0;
  output: Encoded | undefined;
  failure: Failed | undefined;
  readonly #stage: Stage;
  readonly #task: Task<never>;
  readonly #id: string;
  /** Set in a compensation. */
  readonly #undoing: { readonly entries: readonly Entry[]; readonly key: string } | undefined;
  readonly #firstInput: Encoded;
  #input: Encoded;
  #checkpoint: Encoded | undefined;
  #attempt: Attempt | undefined;
  #attempts = 0;
  #failures = 0;
  /** `closing` waits for the children, and then undoes. A `blocked` or `held` run does not go on by itself. */
  #phase: "queued" | "suspended" | "blocked" | "held" | "closing" | "ended" = "queued";
  #ending: Ending | undefined;
  #endedMs = Infinity;
  #suspension: (Waits & { readonly sinceMs: number }) | undefined;
  /** Those whose end the function has not got, by the position of their BEGIN. A child without one has 0. */
  readonly #children = new Map<number, Child>();
  /** Children of earlier rounds. */
  #abandoned: Run[] = [];
  /** The entries of earlier rounds. */
  #earlier = 0;
  #isCancelRequested = false;
  /** `due` until its children have ended. */
  #stop: "due" | "recorded" | undefined;
  #tidiesUp = false;
  #compensation: Run | undefined;

  constructor(
    stage: Stage,
    task: Task<never>,
    input: Encoded,
    id: string,
    undoing?: { entries: Entry[]; key: string },
  ) {
    this.#stage = stage;
    this.#task = task;
    this.#input = this.#firstInput = input;
    this.#id = id;
    this.#undoing = undoing;
  }

  get hasEnded(): boolean {
    return this.#phase === "ended";
  }

  get status(): Ending | "waiting" | "needs_attention" | "blocked" {
    if (this.#phase === "blocked" || this.#compensation?.status === "blocked") return "blocked";
    if (this.#phase === "held") return "needs_attention";
    return this.hasEnded ? this.#ending! : "waiting";
  }

  get undone(): string[] {
    const count = this.#compensation?.journal.filter(({ kind }) => kind === "step").length ?? 0;
    return toUndo(this.journal)
      .map(({ name }) => name)
      .slice(0, count);
  }

  get undoFailure(): Failed | undefined {
    return this.#compensation?.failure;
  }

  /** When this run or one of its children can go on. */
  get dueMs(): number {
    const own = this.#phase === "suspended" ? (this.#ends()[0]?.atMs ?? Infinity) : Infinity;
    const cancelMs = this.#isRoot && this.#isCancellable ? this.#stage.cancelMs : Infinity;
    return Math.min(own, cancelMs, ...this.#others().map((run) => run.dueMs));
  }

  /** Does one thing that is possible at the current time. Returns false if there is none. */
  async proceed(): Promise<boolean> {
    if (this.#isCancelled) return this.#cancel();
    for (const run of this.#others()) if (await run.proceed()) return true;
    if (this.#stop === "due") return this.#beginTidying();
    if (this.#phase === "queued") return this.#ended(await this.#execute());
    if (this.#phase === "suspended") return this.#wake();
    return this.#phase === "closing" && this.#close();
  }

  now(): number {
    return this.#stage.nowMs;
  }

  poll(): void {
    if (!this.#isCancelled && !this.#isAborted) return;
    this.#attempt?.cancel({ reason: "requested", message: "the run was cancelled", graceMs: 0 });
  }

  report(report: Report): void {
    if (report.kind === "log") this.#stage.logs.push(report.text);
    if (report.kind !== "checkpoint") return;
    if (isAppend(report.value)) this.journal.push(...report.value.entries);
    else this.#checkpoint = report.value;
    this.#attempt?.committed(report.number);
  }

  get #isRoot(): boolean {
    return this.#id === "play" && !this.#undoing;
  }

  get #isCancellable(): boolean {
    return !this.#undoing && !this.#ending && !this.#stop;
  }

  get #isCancelled(): boolean {
    return this.#isCancellable && (this.#isCancelRequested || (this.#isRoot && this.#stage.cancelMs <= this.now()));
  }

  /** The test may abort while an attempt of a child runs. */
  get #isAborted(): boolean {
    return this.#isCancellable && !this.#isCancelRequested && this.#stage.aborted?.aborted === true;
  }

  get #key(): string {
    return `${this.#id}/${this.#task.type}${this.round > 0 ? `/${this.round}` : ""}`;
  }

  #others(): Run[] {
    const children = [...this.#children.values()].map(({ run }) => run);
    return [...children, ...this.#abandoned, ...(this.#compensation ? [this.#compensation] : [])].filter(
      (run) => !run.hasEnded,
    );
  }

  async #execute(): Promise<Outcome> {
    const { aborted, options } = this.#stage;
    const { attemptsMax = 1000 } = options;
    if (++this.#stage.attempts > attemptsMax) {
      throw new QuorusError(
        `the function has not ended after ${attemptsMax} attempts: set \`cancel\` or \`attemptsMax\``,
      );
    }
    const { length } = this.journal;
    const assignment = assignmentFor(this.#task, this.#id, {
      attempt: ++this.#attempts,
      token: BigInt(this.#stage.attempts),
      round: BigInt(this.round),
      idempotencyKey: this.#key,
      undoneKey: this.#undoing?.key ?? "",
      input: this.#input,
      checkpoint: this.#checkpoint,
      journal: [...this.journal],
      undo: this.#undoing?.entries ?? [],
    });
    const attempt = (this.#attempt = new Attempt(assignment, this));
    const poll = () => this.poll();
    aborted?.addEventListener("abort", poll);
    const outcome = await execute(attempt, toolsFor(this.#task)).finally(() => {
      aborted?.removeEventListener("abort", poll);
      attempt.end();
    });
    for (const [index, entry] of this.journal.slice(length).entries()) this.#apply(entry, length + index + 1);
    return outcome;
  }

  #apply(entry: Entry, position: number): void {
    if (entry.repairable) this.#failures = 0;
    this.#tidiesUp ||= entry.tidiesUp === true;
    if (entry.kind === "publish") this.published.push(entry);
    if (entry.kind === "begin" && entry.child) this.#start({ ...entry, begin: position }, entry.child, entry.value);
    const cancelled = entry.kind === "cancel" && this.#children.get(entry.begin!);
    if (cancelled) cancelled.run.#isCancelRequested = true;
  }

  #ended(outcome: Outcome): true {
    if (this.#isAborted) this.#isCancelRequested = true;
    if (this.#isCancelled) return true;
    const { maxAttempts, nonRetryable = [] } = this.#task.retry ?? {};
    switch (outcome.kind) {
      case "suspended":
        this.#suspend(outcome);
        break;
      case "continued":
        this.#abandoned = this.#cancelChildren();
        this.#children.clear();
        this.#earlier += this.journal.length;
        [this.#input, this.journal, this.#failures] = [outcome.input, [], 0];
        this.#tidiesUp = outcome.flags.tidiesUp === true;
        this.round++;
        break;
      case "blocked":
        [this.#phase, this.failure] = ["blocked", outcome.failure];
        break;
      case "failed": {
        const isFinal = outcome.failure.nonRetryable || nonRetryable.includes(outcome.failure.type);
        if (!isFinal && ++this.#failures < Number(maxAttempts || ATTEMPTS_MAX)) break;
        this.failure = outcome.failure;
        this.#end("failed");
        break;
      }
      case "succeeded":
        if (!this.#stop) this.output = outcome.output;
        this.#end("succeeded");
        break;
      case "cancelled":
        this.#end("cancelled");
    }
    return true;
  }

  #suspend(suspension: Suspension): void {
    const lone = "entry" in suspension && suspension.wait.child ? suspension : undefined;
    if (lone) this.#start({ ...lone.entry, begin: 0 }, lone.wait.child!, lone.wait.childInput);
    const waits: Waits =
      "waits" in suspension ? suspension : { waits: lone ? [] : [suspension], children: lone ? [0] : [] };
    const entries = "entry" in suspension ? [suspension.entry] : suspension.waits.map(({ entry }) => entry);
    this.#tidiesUp ||= entries.some(({ tidiesUp }) => tidiesUp);
    [this.#phase, this.#suspension, this.#failures] = ["suspended", { ...waits, sinceMs: this.now() }, 0];
  }

  /** In the order of their causes. A signal that comes at the last moment is in time. */
  #ends(): End[] {
    const { waits, children, sinceMs } = this.#suspension!;
    const ofSignal = ({ entry, wait }: ListedWait): End[] => {
      const signal = this.#isRoot && this.#stage.signals.find(({ name }) => wait.signals?.includes(name));
      if (!signal) return [];
      const { name, sender = "", value, id: signalId, atMs } = signal;
      return [{ atMs, signal, entry: { ...entry, signal: name, sender, signalId, value: encode(value) } }];
    };
    const order = ({ signal }: End) => this.#stage.signals.indexOf(signal!);
    return [
      ...waits.flatMap(ofSignal).toSorted((a, b) => order(a) - order(b)),
      ...waits.map(({ entry, wait }) => ({ atMs: sinceMs + Math.max(leftOf(wait, sinceMs), 0), entry })),
      ...children.map((position) => this.#endOf(this.#children.get(position)!)),
    ].toSorted((a, b) => (a.atMs === b.atMs ? 0 : a.atMs - b.atMs));
  }

  #endOf({ run, entry }: Child): End {
    const failure = run.#ending === "succeeded" ? undefined : (run.failure ?? CHILD_CANCELLED);
    const result = { kind: "wait", child: undefined, childRunId: run.#id, value: run.output, failure } as const;
    return { atMs: run.#endedMs, entry: { ...entry, ...result, undo: failure ? undefined : entry.undo } };
  }

  /** A signal comes alone. */
  #wake(): boolean {
    const over = this.#ends().filter(({ atMs }) => atMs <= this.now());
    const firstSignal = over.findIndex(({ signal }) => signal);
    for (const { entry, signal } of firstSignal < 0 ? over : over.slice(0, firstSignal || 1)) {
      if (signal) this.#stage.signals.splice(this.#stage.signals.indexOf(signal), 1);
      if (entry.childRunId) this.#children.delete(entry.begin!);
      this.journal.push({ ...entry, endedMs: this.now() });
      this.#phase = "queued";
    }
    return over.length > 0;
  }

  #start(entry: Entry, name: string, input: Encoded = "null"): void {
    const declared = this.#task.children?.find((child) => nameOfChild(child) === name);
    if (!declared) throw new ConfigurationError(`\`${name}\` is not among the \`children\` of \`${this.#task.type}\``);
    const { children = {} } = this.#stage.options;
    const given = Object.hasOwn(children, name) ? children[name]! : declared;
    const task = typeof given === "function" ? { type: name, handler: given } : given;
    if (typeof task === "string" || !isTask(task)) {
      throw new ConfigurationError(
        `play can't execute the workflow \`${name}\`: give a function for it in \`children\``,
      );
    }
    const number = this.#earlier + (entry.begin || this.journal.length + 1);
    this.#children.set(entry.begin!, { run: new Run(this.#stage, task, input, `${this.#id}-${number}`), entry });
  }

  /** Returns those that have not ended. */
  #cancelChildren(): Run[] {
    const open = this.#others();
    for (const run of open) run.#isCancelRequested = true;
    return open;
  }

  #cancel(): true {
    if (!this.#tidiesUp) return this.#end("cancelled");
    this.#cancelChildren();
    [this.#stop, this.failure] = ["due", undefined];
    return true;
  }

  #beginTidying(): boolean {
    if (!this.#collectChildren()) return false;
    const times = { startedMs: this.now(), endedMs: this.now() };
    this.journal.push({ kind: "stop", name: "stop", call: 0, after: 0, fingerprint: "", ...times });
    [this.#stop, this.#phase, this.#failures] = ["recorded", "queued", 0];
    return true;
  }

  /** Returns false while a child runs. Those that must be undone get their entries. */
  #collectChildren(): boolean {
    if (this.#others().length > 0) return false;
    const entries = [...this.#children.values()].map((child) => this.#endOf(child).entry);
    this.journal.push(...entries.filter(({ undo }) => undo));
    this.#children.clear();
    return true;
  }

  #end(ending: Ending): true {
    this.#cancelChildren();
    [this.#phase, this.#ending] = ["closing", this.#stop ? "cancelled" : ending];
    return true;
  }

  #close(): boolean {
    if (!this.#collectChildren()) return false;
    const entries = this.journal.filter(({ undo }) => undo);
    if (this.undoFailure || (this.#ending === "failed" && this.#task.onFailure === "hold")) {
      this.#phase = "held";
    } else if (this.#ending !== "succeeded" && entries.length > 0 && !this.#compensation) {
      const undoing = { entries, key: this.#key };
      this.#compensation = new Run(this.#stage, undoTaskOf(this.#task), this.#firstInput, this.#id, undoing);
    } else {
      [this.#phase, this.#endedMs] = ["ended", this.now()];
    }
    return true;
  }
}
