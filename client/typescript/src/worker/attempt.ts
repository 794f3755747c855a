import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { format } from "node:util";
import { callsOf, MIXED, resultOf } from "../durable/calls.js";
import { Checkpointed } from "../durable/checkpointed.js";
import type { Entry, Failed } from "../durable/entry.js";
import { invalidStep } from "../durable/errors.js";
import { Journal, type Recorder } from "../durable/journal.js";
import { asEncrypted, isEncrypted } from "../durable/matching.js";
import { NOTHING } from "../durable/results.js";
import type { Encryption } from "../encryption.js";
import { messageOf } from "../errors.js";
import { byteLength, decode, type Encoded, encode, PAYLOAD_BYTES_MAX } from "../payload.js";
import { Mask } from "../secrets/mask.js";
import type { Context } from "./context.js";
import { type Cancellation, CancelledError, TaskError } from "./errors.js";
import { type Assignment, isAppend, type Report, type Stored, type Usage } from "./protocol.js";
import type { Task } from "./task.js";
import { cut } from "./text.js";

const LOG_LINE_BYTES_MAX = 4 * 1024;
/** Of the type and the message of a failure. The cluster stores no more. */
const TEXT_BYTES_MAX = 7 * 1024;
const APPEND_BYTES_MAX = 3 * 1024 * 1024;
/** At least the size of an entry without its value and its failure. */
const ENTRY_BYTES = 600;
const UNIT = /^[!-~]{1,200}$/;
/** A loop may report progress in each turn. More than this would only keep the lease thread busy. */
const PROGRESS_EVERY_MS = 10;
const NO_SECRETS = new Mask([]);

/** What an attempt needs of its worker. */
export interface Host {
  readonly encryption: Encryption | undefined;
  /** True if the worker was told to stop. */
  readonly isStopping: boolean;
  now(): number;
  report(report: Report): void;
  /** Handles the notices of the lease thread that wait for the event loop. */
  poll(): void;
}

interface PendingCheckpoint {
  readonly number: number;
  readonly value: Stored;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/** The state of one attempt: whether it must stop, and what it has reported. All that it reports is masked. */
export class Attempt implements Recorder {
  readonly task: Assignment;
  readonly patienceMs = 10_000;
  mask = NO_SECRETS;
  /** The checkpoint of an earlier attempt, decrypted. */
  lastCheckpoint: Encoded | undefined;
  /** The input with its secrets, before it was decrypted. */
  encryptedInput: Encoded | undefined;
  /** Of a compensation: the entries to undo, decrypted. */
  undo: readonly Entry[] = [];
  older = new Checkpointed();
  hasOwnCheckpoint = false;
  isCompat = false;
  usage: Usage | undefined;
  readonly #host: Host;
  #cancellation: Cancellation | undefined;
  #aborter: AbortController | undefined;
  #journal: Journal | undefined;
  #decrypted: Mask | undefined;
  #committed: Encoded | undefined;
  #pending: PendingCheckpoint[] = [];
  #checkpoints = 0;
  #progressAt = -Infinity;
  #isOver = false;

  constructor(task: Assignment, host: Host) {
    this.task = task;
    this.#host = host;
    this.#committed = task.checkpoint;
  }

  get cancellation(): Cancellation | undefined {
    this.#host.poll();
    return this.#cancellation;
  }

  get signal(): AbortSignal {
    if (!this.#aborter) {
      this.#aborter = new AbortController();
      setMaxListeners(0, this.#aborter.signal);
    }
    return this.#aborter.signal;
  }

  /** Masks what was encrypted in the input. Most attempts never need it, so it is made late. */
  get decrypted(): Mask {
    if (this.encryptedInput !== undefined) this.#decrypted ??= this.#host.encryption?.maskOf(this.encryptedInput);
    return this.#decrypted ?? NO_SECRETS;
  }

  /** Exists from {@link restore} on. */
  get journal(): Journal {
    return this.#journal!;
  }

  get hasJournal(): boolean {
    return this.task.hasJournal && !this.isCompat;
  }

  get hasHiddenValues(): boolean {
    return this.task.secrets.length > 0 || this.#host.encryption !== undefined;
  }

  /** True if the journal has a step that a compensation must undo. */
  get needsUndo(): boolean {
    return (this.#journal?.entries ?? this.task.journal).some(({ undo }) => undo);
  }

  /** A released task takes it along. */
  get newestCheckpoint(): Encoded | undefined {
    const pending = this.#pending.at(-1)?.value;
    return pending === undefined || isAppend(pending) ? this.#committed : pending;
  }

  /** Decrypts what earlier attempts have stored. */
  restore(wantsStepCompat: boolean): void {
    const { checkpoint, journal, undo } = this.task;
    // The order of a journal depends on recorded failures. So the steps of 0.3.0 are kept in the checkpoint, and a
    // function that has a journal goes on as it began.
    this.isCompat = wantsStepCompat && journal.length + undo.length === 0;
    if (!this.#host.encryption && [...journal, ...undo].some(({ fingerprint }) => isEncrypted(fingerprint))) {
      throw new Error("the journal is encrypted, and this worker has no keys");
    }
    const decrypt = (value: Encoded | undefined) => value && (this.#host.encryption?.decrypt(value) ?? value);
    const decryptEntry = ({ value, failure, ...entry }: Entry): Entry => ({
      ...entry,
      value: decrypt(value),
      failure: failure && { ...failure, details: decrypt(failure.details) },
    });
    this.lastCheckpoint = decrypt(checkpoint);
    if (this.lastCheckpoint) this.older = new Checkpointed(decode(this.lastCheckpoint));
    this.hasOwnCheckpoint = this.older.isForeign;
    this.undo = undo.map(decryptEntry);
    this.#journal = new Journal(this, journal.map(decryptEntry), this.older);
  }

  now(): number {
    return this.#host.now();
  }

  stopError(): Error | undefined {
    return this.cancellation && this.signal.reason;
  }

  /**
   * A service manager or a terminal sends its signal to all processes of the worker. A child process that ends in this
   * way is no failure of the task, so the task is released.
   */
  noteError(error: unknown): void {
    const signal = error instanceof Error && "signal" in error && error.signal;
    if (!this.#host.isStopping || (signal !== "SIGTERM" && signal !== "SIGINT")) return;
    this.cancel({ reason: "shutdown", message: "the worker is stopping", graceMs: 0 });
  }

  /** Prepares a value for leaving the worker. */
  protect(value: unknown): Encoded {
    return this.encrypt(this.mask.value(encode(value)));
  }

  encrypt(masked: Encoded): Encoded {
    return this.#host.encryption?.encrypt(masked) ?? masked;
  }

  /** The failure as it may leave the worker. */
  failureOf(error: Error & { readonly type: string }): Failed {
    this.noteError(error);
    const own = error instanceof TaskError ? error : undefined;
    let details: Encoded | undefined;
    let note = "";
    try {
      // After the encryption, so that the encrypted fields keep their values.
      if (own?.details !== undefined) details = this.decrypted.value(this.protect(own.details));
      if (details && byteLength(details) > PAYLOAD_BYTES_MAX) throw new Error("too large");
    } catch (problem) {
      details = undefined;
      note = ` (details left out: ${messageOf(problem)})`;
    }
    // The error of a step has the note already.
    if (String(error.message).endsWith(note)) note = "";
    const retryAfterMs = own?.retryAfterMs ?? 0;
    return {
      // Workflows match the type, so it must not depend on the input.
      type: cut(this.mask.text(String(error.type)), TEXT_BYTES_MAX),
      message: cut(this.masked(error.message + note), TEXT_BYTES_MAX),
      details,
      nonRetryable: own !== undefined && !own.retryable,
      nothingDone: Boolean(own?.nothingDone),
      retryAfterMs: retryAfterMs > 0 ? BigInt(Math.ceil(Math.min(retryAfterMs, Number.MAX_SAFE_INTEGER))) : 0n,
    };
  }

  /** Only the first request counts, except that a lost lease replaces the others. Returns whether it counts. */
  cancel(cancellation: Cancellation): boolean {
    const isLost = cancellation.reason === "lease_lost";
    if (this.#cancellation && (!isLost || this.#cancellation.reason === "lease_lost")) return false;
    this.#cancellation = cancellation;
    const error = new CancelledError({ message: cancellation.message });
    if (isLost) this.#settle(Infinity, ({ reject }) => reject(error));
    if (!this.signal.aborted) this.#aborter?.abort(error);
    // Not at once: the journal may be the one that polls.
    queueMicrotask(() => this.#journal?.advance());
    return true;
  }

  /** The function has ended. Work that it has left behind can't store checkpoints or begin steps. */
  end(): void {
    this.#isOver = true;
  }

  committed(number: number): void {
    this.#settle(number, ({ value, resolve }) => {
      if (!isAppend(value)) this.#committed = value;
      resolve();
    });
  }

  refused(number: number, why: string): void {
    this.#settle(number, ({ reject }) => reject(refusal(why)));
  }

  throwIfCancelled(): void {
    if (this.cancellation) this.signal.throwIfAborted();
    if (this.#isOver) throw new CancelledError({ message: "the attempt has ended" });
  }

  /** Masks secrets and decrypted values in a text for people. */
  masked(text: string): string {
    return this.decrypted.text(this.mask.text(text));
  }

  log(line: string): void {
    const timeMs = Date.now();
    // Masked first, because a secret may have several lines.
    for (const text of this.masked(line).split(/\r?\n/)) {
      this.#host.report({ kind: "log", lease: this.task.lease, timeMs, text: cut(text, LOG_LINE_BYTES_MAX) });
    }
  }

  progress(): void {
    const now = performance.now();
    if (now - this.#progressAt < PROGRESS_EVERY_MS) return;
    this.#progressAt = now;
    this.#host.report({ kind: "progress", lease: this.task.lease });
  }

  addUsage(unit: string, amount: number): void {
    if (!UNIT.test(unit) || !Number.isFinite(amount) || amount < 0) {
      this.log(`${unit}=${amount} is not counted as usage, expected a word of ASCII characters and an amount from 0`);
    } else if (amount > 0) {
      const usage: Usage = (this.usage ??= Object.create(null));
      const name = this.mask.text(unit);
      usage[name] = (usage[name] ?? 0) + amount;
      this.#host.report({ kind: "usage", lease: this.task.lease, usage });
    }
  }

  /** Stores a checkpoint that is masked already, and waits for its commit. */
  async store(masked: Encoded): Promise<void> {
    await this.#send(this.#seal(masked, "the checkpoint", true));
  }

  async append(offset: number, entries: readonly Entry[]): Promise<void> {
    if (!this.hasJournal) return this.store(this.older.with(entries));
    let append = { offset, entries: [] as Entry[], bytes: 0 };
    for (const entry of entries) {
      const { kind, name, failure } = entry;
      const plain = kind === "step" && entry.value === NOTHING ? undefined : entry.value;
      const value = plain && this.#seal(plain, `the result of \`${name}\``, kind === "step");
      const fingerprint = kind === "step" && value !== plain ? asEncrypted(entry.fingerprint) : entry.fingerprint;
      const parts = [value, failure?.type, failure?.message, failure?.details];
      const bytes = parts.reduce((sum, part) => sum + byteLength(part ?? ""), ENTRY_BYTES);
      if (append.bytes + bytes > APPEND_BYTES_MAX) {
        await this.#send(append);
        append = { offset: append.offset + append.entries.length, entries: [], bytes: 0 };
      }
      append.entries.push({ ...entry, value, fingerprint });
      append.bytes += bytes;
    }
    await this.#send(append);
  }

  #seal(masked: Encoded, what: string, asWhole: boolean): Encoded {
    let value: Encoded;
    try {
      value = asWhole ? (this.#host.encryption?.encryptCheckpoint(masked) ?? masked) : this.encrypt(masked);
    } catch (error) {
      throw refusal(messageOf(error));
    }
    const bytes = byteLength(value);
    if (bytes <= PAYLOAD_BYTES_MAX) return value;
    const remedy = "keep the data elsewhere, and pass a reference to it";
    throw refusal(`${what} has ${bytes} bytes, more than ${PAYLOAD_BYTES_MAX}; ${remedy}`);
  }

  async #send(value: Stored): Promise<void> {
    if (this.#isOver || this.cancellation?.reason === "lease_lost") this.throwIfCancelled();
    const number = ++this.#checkpoints;
    await new Promise<void>((resolve, reject) => {
      this.#pending.push({ number, value, resolve, reject });
      this.#host.report({ kind: "checkpoint", lease: this.task.lease, number, value });
    });
  }

  /** A newer checkpoint replaces one that was not sent yet, so its result counts for both. */
  #settle(upTo: number, settle: (pending: PendingCheckpoint) => void): void {
    const settled = this.#pending.filter(({ number }) => number <= upTo);
    this.#pending = this.#pending.slice(settled.length);
    settled.forEach(settle);
  }
}

function refusal(why: string): TaskError {
  return new TaskError("CheckpointRefused", why, { retryable: false });
}

const attempts = new WeakMap<Context, Attempt>();

/** Shows a function only what it may use. The input is not part of it, so printing it reveals no secret. */
export function contextOf(attempt: Attempt, defined: Task<never>): Context {
  const { task } = attempt;
  const context: Context = {
    ...callsOf(attempt, defined),
    namespace: task.namespace,
    workflow: task.workflow,
    runId: task.runId,
    runUid: task.runUid,
    stepId: task.step,
    attempt: task.attempt,
    idempotencyKey: task.idempotencyKey,
    token: task.token,
    inDoubt: task.inDoubt,
    labels: task.labels,
    traceparent: task.traceparent,
    tracestate: task.tracestate,
    get signal() {
      return attempt.signal;
    },
    get cancellation() {
      return attempt.cancellation;
    },
    get lastCheckpoint() {
      return attempt.lastCheckpoint && decode(attempt.lastCheckpoint);
    },
    throwIfCancelled: () => attempt.throwIfCancelled(),
    sleep: (ms) =>
      sleep(ms, undefined, { signal: attempt.signal }).catch((error) => Promise.reject(error.cause ?? error)),
    log: (...parts) => attempt.log(format(...parts)),
    progress: () => attempt.progress(),
    addUsage: (unit, amount) => attempt.addUsage(unit, amount),
    async checkpoint(value) {
      if (attempt.journal.isUsed) throw attempt.journal.fail(invalidStep(MIXED));
      attempt.hasOwnCheckpoint = true;
      let encoded: Encoded;
      try {
        encoded = encode(value);
      } catch (error) {
        throw refusal(messageOf(error));
      }
      await attempt.store(attempt.mask.value(encoded));
    },
  };
  attempts.set(context, attempt);
  return context;
}

/** The task that undoes the steps of another one. It is a durable function itself, so each step is undone once. */
export function undoTaskOf({ type, queue, input, undo = {} }: Task<never>): Task<never> {
  const handler = async (given: never, ctx: Context) => {
    for (const entry of attempts.get(ctx)!.undo.toReversed()) {
      const { name, undo: undoName = "" } = entry;
      await ctx.step(`undo ${name}`, async () => {
        // Another worker may have it, so the failure is retried.
        if (!Object.hasOwn(undo, undoName))
          throw new TaskError("InvalidStep", `\`${type}\` has no undo \`${undoName}\``);
        await undo[undoName]!(resultOf(entry) as never, given, ctx);
      });
    }
  };
  return { type: `${type}.undo`, queue, input, handler };
}
