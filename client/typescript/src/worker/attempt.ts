import { setMaxListeners } from "node:events";
import { Checkpointed } from "../durable/checkpointed.js";
import { type Entry, type Failed, type Flags, REPLY } from "../durable/entry.js";
import { Mistake } from "../durable/errors.js";
import { Journal } from "../durable/journal.js";
import { asEncrypted, isEncrypted } from "../durable/matching.js";
import { Poller } from "../durable/polling.js";
import type { Recorder } from "../durable/request.js";
import { NOTHING } from "../durable/results.js";
import type { Encryption } from "../encryption.js";
import { messageOf } from "../errors.js";
import { byteLength, decode, type Encoded, encode, PAYLOAD_BYTES_MAX } from "../payload.js";
import { Mask } from "../secrets/mask.js";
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
  /** True if a node answers polls. */
  readonly answersPolls?: boolean;
  readonly onlyReplays?: boolean;
  /** In a replay: the signals that the run's workflow lists. */
  readonly signals?: readonly string[] | undefined;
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
  hasOwnCheckpoint = false;
  flags: Flags = {};
  usage: Usage | undefined;
  readonly #host: Host;
  readonly #startedAt = performance.now();
  #poller: Poller | undefined;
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

  get isRepairable(): boolean {
    return this.flags.repairable === true;
  }

  get onlyReplays(): boolean {
    return this.#host.onlyReplays === true;
  }

  /** Only a replay knows this. Otherwise the node refuses the wait. */
  lacksSignal(name: string): boolean {
    const { signals = [] } = this.#host;
    return signals.length > 0 && !signals.includes(name);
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

  /** Decides which rules apply. That must be known before the input is read. */
  adopt({ repairable = false, tidyUp = false }: Task<never>): void {
    const { journal } = this.task;
    this.flags = { repairable: repairable || journal.some((entry) => entry.repairable), tidiesUp: tidyUp };
  }

  /** Decrypts what earlier attempts have stored. */
  restore(): void {
    const { checkpoint, journal, undo } = this.task;
    if (!this.#host.encryption && [...journal, ...undo].some(({ fingerprint }) => isEncrypted(fingerprint))) {
      throw new Error("the journal is encrypted, and this worker has no keys");
    }
    this.lastCheckpoint = this.#decrypt(checkpoint);
    const older = new Checkpointed(this.lastCheckpoint ? decode(this.lastCheckpoint) : undefined);
    this.hasOwnCheckpoint = older.isForeign;
    this.undo = this.#decryptAll(undo);
    this.#journal = new Journal(this, this.#decryptAll(journal), older);
  }

  poll(...[offset, list]: Parameters<Poller["poll"]>): Promise<readonly Entry[]> | undefined {
    if (!this.#host.answersPolls) return undefined;
    const endAt = this.#startedAt + (Number(this.task.attemptTimeoutMs) || Infinity) / 2;
    this.#poller ??= new Poller({
      spareMs: () => (this.cancellation || this.#host.isStopping ? 0 : endAt - performance.now()),
      send: (length, poll) => {
        const bytes = poll.waits.reduce((sum, { wait }) => sum + ENTRY_BYTES + byteLength(String(wait.signals)), 0);
        return this.#send({ offset: length, entries: [], bytes, poll });
      },
    });
    // The next attempt reports an entry that can't be decrypted.
    return this.#poller
      .poll(offset, list)
      ?.then((entries) => this.#decryptAll(entries))
      .catch(() => []);
  }

  answered(offset: number, entries: readonly Entry[]): void {
    this.#poller?.answered(offset, entries);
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
    this.#poller?.wake();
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
    let append = { offset, entries: [] as Entry[], bytes: 0 };
    for (const entry of entries) {
      const { kind, name, failure } = entry;
      const plain = kind === "step" && entry.value === NOTHING ? undefined : entry.value;
      // The input of a child run and a reply were encrypted when the function made the call.
      const isSealed = kind === "begin" || (name === REPLY && entry.signalId !== undefined);
      const value = isSealed ? plain : plain && this.#seal(plain, `the result of \`${name}\``, kind === "step");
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

  #decrypt(value: Encoded | undefined): Encoded | undefined {
    return value && (this.#host.encryption?.decrypt(value) ?? value);
  }

  #decryptAll(entries: readonly Entry[]): Entry[] {
    return entries.map(({ value, failure, ...entry }) => ({
      ...entry,
      value: this.#decrypt(value),
      failure: failure && { ...failure, details: this.#decrypt(failure.details) },
    }));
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

export function refusal(why: string): TaskError {
  return new Mistake("CheckpointRefused", why);
}
