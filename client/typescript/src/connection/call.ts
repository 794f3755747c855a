// Makes one call, with as many tries as it needs. If a try gets no answer, the next node is asked. If a node is busy and
// names a delay, it is asked again after that. Any other answer is final.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { create, type DescMessage, type DescMethod, type MessageInitShape } from "@bufbuild/protobuf";
import { type MessageShape, toBinary } from "@bufbuild/protobuf";
import { ApiError, UnavailableError } from "../errors.js";
import { type Endpoint, MESSAGE_BYTES_MAX } from "./endpoint.js";
import type { Nodes } from "./nodes.js";
import { Rotation } from "./rotation.js";
import { busyDelay, isLasting, TransportError } from "./status.js";

/** The time limit of one try. */
export const TRY_MS = 10_000;
/** If a try has no answer for this long, the node is compared with the others. */
const SILENCE_MS = 500;
/** A refused call is not repeated with less time than this, because the outcome of a try that is cut off is unknown. */
const TRY_MIN_MS = 2000;
/** How often a call checks that the event loop runs. */
const AWAKE_EVERY_MS = 250;
/** The caller of these methods must be able to rely on a refusal. */
const STARTS = new Set(["StartRun", "StartDryRun", "SignalWithStartRun"]);

export interface Limits {
  /** For the call with all its tries. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /** False if a try that may have taken effect must not be repeated. */
  readonly idempotent?: boolean;
}

export async function call<I extends DescMessage, O extends DescMessage>(
  nodes: Nodes,
  method: DescMethod & { input: I; output: O },
  request: MessageInitShape<I>,
  limits: Limits,
): Promise<MessageShape<O>> {
  const bytes = toBinary<I>(method.input, create<I>(method.input, request));
  if (bytes.length > MESSAGE_BYTES_MAX) {
    const message =
      `the request has ${bytes.length} bytes, and was not sent: a request may have 8 MiB, and each value in it 2 MiB; ` +
      "store the data elsewhere, and pass a reference to it";
    throw new ApiError("INVALID_ARGUMENT", message, { reason: "PAYLOAD_TOO_LARGE" });
  }
  using tries = new Tries(nodes, limits, STARTS.has(method.name));
  await tries.begin();
  const id = randomUUID();
  for (let count = 0; ; count++) {
    try {
      const name = `${id}.${count}`;
      return await tries.attempt((node, signal) => node.unary<O>(method, bytes, tries.timeForTry(), signal, name));
    } catch (error) {
      await tries.failed(error);
    }
  }
}

/** The tries of one call or watch: which node is asked, and when it is time to give up. */
export class Tries implements Disposable {
  readonly #nodes: Nodes;
  readonly #limits: Limits;
  readonly #rotation = new Rotation();
  readonly #aborter = new AbortController();
  readonly #abort = (event: Event) => this.#aborter.abort((event.target as AbortSignal).reason);
  #node: Endpoint;
  /** A node that serves, while the current one is silent. */
  #other: Endpoint | undefined;
  /** Not set while a watch has its stream. */
  #deadline: number | undefined;
  #count = 0;
  #lasting = 0;
  #best: ApiError | undefined;
  readonly #starts: boolean;
  #mayHaveStarted = false;
  #hasToken = false;
  #awakeAt = performance.now();
  #clock: NodeJS.Timeout | undefined;

  constructor(nodes: Nodes, limits: Limits, starts = false) {
    this.#starts = starts;
    limits.signal?.throwIfAborted();
    nodes.closed.throwIfAborted();
    this.#nodes = nodes;
    this.#limits = limits;
    this.#node = nodes.preferred;
    this.#setDeadline();
    // `AbortSignal.any` would keep an entry for each call in a signal that lives as long as the client.
    for (const source of [limits.signal, nodes.closed]) source?.addEventListener("abort", this.#abort);
  }

  /** Aborted if the caller gives up, or the client is closed. */
  get signal(): AbortSignal {
    return this.#aborter.signal;
  }

  async begin(): Promise<void> {
    await this.#nodes.prepare();
    this.#node = this.#nodes.preferred;
  }

  #setDeadline(): number {
    this.#awakeAt = performance.now();
    this.#clock = setInterval(() => this.#skipPause(), AWAKE_EVERY_MS).unref();
    return (this.#deadline = this.#awakeAt + this.#limits.timeoutMs);
  }

  /** While the event loop is blocked, no answer can be read. That time does not count against the nodes. */
  #skipPause(): void {
    const now = performance.now();
    const pauseMs = now - this.#awakeAt;
    this.#awakeAt = now;
    if (this.#deadline !== undefined && pauseMs > 2 * AWAKE_EVERY_MS) this.#deadline += pauseMs;
  }

  timeForTry(): number {
    this.#skipPause();
    return Math.max(1, Math.min(TRY_MS, (this.#deadline ?? Infinity) - performance.now()));
  }

  /** Makes one try. Its signal is also aborted if the node is silent while another one serves. */
  async attempt<T>(ask: (node: Endpoint, signal: AbortSignal) => Promise<T>): Promise<T> {
    this.signal.throwIfAborted();
    const node = this.#node;
    const aborter = new AbortController();
    const abort = () => aborter.abort(new TransportError(`${node.address} did not answer in time`));
    let isOver = false;
    const compare = async () => {
      const other = await this.#nodes.otherThan(node, SILENCE_MS);
      if (isOver) return;
      this.#other = other;
      if (other) abort();
      else timer?.refresh();
    };
    const mayLeave = this.#nodes.all.length > 1 && this.#limits.idempotent !== false;
    const timer = mayLeave ? setTimeout(() => void compare(), SILENCE_MS) : undefined;
    this.signal.addEventListener("abort", abort);
    try {
      const result = await ask(node, aborter.signal);
      this.#nodes.noteAnswer(node);
      this.#nodes.budget.succeeded(this.#hasToken);
      return result;
    } catch (error) {
      throw aborter.signal.aborted ? aborter.signal.reason : error;
    } finally {
      isOver = true;
      clearTimeout(timer);
      this.signal.removeEventListener("abort", abort);
    }
  }

  /** Waits until the next try is due, or throws if there must be none. */
  async failed(error: unknown): Promise<void> {
    this.signal.throwIfAborted();
    if (!(error instanceof ApiError)) throw error;
    this.#count++;
    this.#mayHaveStarted ||= this.#starts && mayHaveActed(error);
    let pause = busyDelay(error);
    if (pause !== undefined) this.#nodes.noteAnswer(this.#node);
    // The next try of a start that may have had an effect is the only way to find out, so it needs no token.
    this.#hasToken = pause !== undefined && !this.#mayHaveStarted;
    const isSafe = this.#limits.idempotent !== false || (error instanceof TransportError && !error.maybeSent);
    const isFinal = pause === undefined && !isSafe;
    if (pause === undefined) {
      const namesTheRun = error.reason === "RUN_EXISTS" || error.reason === "REQUEST_ID_REUSED";
      if (error.code !== "UNAVAILABLE") throw this.#mayHaveStarted && !namesTheRun ? this.#givenUp(error) : error;
      this.#nodes.noteFailure();
      [this.#node, pause] = this.#rotation.next(this.#nodes.all, this.#node);
      this.#node = this.#other ?? this.#node;
      this.#other = undefined;
    }
    this.#lasting = isLasting(error) ? this.#lasting + 1 : 0;
    if (!this.#best || significance(error) >= significance(this.#best)) this.#best = error;
    this.#skipPause();
    const deadline = this.#deadline ?? this.#setDeadline();
    if (isFinal || this.#lasting >= this.#nodes.all.length) throw this.#givenUp(this.#best);
    const until = deadline - (this.#hasToken ? Math.min(TRY_MIN_MS, this.#limits.timeoutMs / 4) : 0);
    do {
      if (performance.now() + pause >= until) throw this.#givenUp(this.#best);
      if (pause > 0) await sleep(pause, undefined, { signal: this.signal }).catch(() => this.signal.throwIfAborted());
      pause = Math.max(pause, 50);
    } while (this.#hasToken && !this.#nodes.budget.take());
  }

  #givenUp(last: ApiError): UnavailableError {
    const advice = "an earlier try may have started the run; repeat the start with the same request id";
    const cause =
      this.#mayHaveStarted && !mayHaveActed(last)
        ? new ApiError("UNAVAILABLE", `${advice}. The last try failed: ${last.message}`, { reason: "OUTCOME_UNKNOWN" })
        : last;
    const addresses = this.#nodes.all.map((node) => node.address).join(", ");
    const tries = this.#count === 1 ? "1 try" : `${this.#count} tries`;
    return new UnavailableError(`no answer from ${addresses} after ${tries}: ${cause.message}`, { cause });
  }

  /** A watch got an answer. Only progress ends the pauses, or a node that closes each stream would get no rest. */
  answered(hasProgressed: boolean): void {
    clearInterval(this.#clock);
    this.#deadline = this.#best = undefined;
    this.#count = this.#lasting = 0;
    if (hasProgressed) this.#rotation.reset();
  }

  [Symbol.dispose](): void {
    clearInterval(this.#clock);
    for (const source of [this.#limits.signal, this.#nodes.closed]) source?.removeEventListener("abort", this.#abort);
  }
}

/** If most nodes are down, their refused connections say less than the answer of the node that is left. */
function significance(error: ApiError): number {
  if (!(error instanceof TransportError)) return 2;
  return error.maybeSent ? 0 : 1;
}

/** False if the request was not sent, or if a node says that it has done nothing. */
function mayHaveActed(error: ApiError): boolean {
  if (error instanceof TransportError) return error.maybeSent;
  return error.code === "UNAVAILABLE" && (error.reason === "" || error.reason === "OUTCOME_UNKNOWN");
}
