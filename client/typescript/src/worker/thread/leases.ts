// The worker's side of the lease protocol (docs/design/leases.md), without I/O and without a clock: events come in with
// their time in milliseconds, and actions go out. It follows `node/shared/lease`, and passes the same vectors.

import { byteLength } from "../../payload.js";
import { isAppend, type Lease, type Outcome, type Stored, type Usage } from "../protocol.js";
import { type Line, UnsentLines } from "./lines.js";

/** For the checkpoints and log lines of one heartbeat. The rest follows at once in further ones. */
const HEARTBEAT_BYTES_MAX = 4 * 1024 * 1024;
/** Log lines and usage wait this long, so that one heartbeat can carry several. */
const LOG_DELAY_MS = 1000;
/** So many ended leases are remembered, so that a late copy of a task is not executed. */
const OVER_MAX = 16 * 1024;
/** An outcome of this size may be what breaks streams. It is postponed once it was sent on `STREAMS_MAX` of them. */
const LARGE_OUTCOME_BYTES = 64 * 1024;
const STREAMS_MAX = 2;

export interface Progress {
  readonly lease: Lease;
  readonly checkpoint?: Stored | undefined;
  readonly logs: readonly Line[];
  readonly usage?: Usage | undefined;
}

export interface Ended {
  readonly outcome: Outcome;
  readonly usage?: Usage | undefined;
}

/** What the rules tell the worker to do. An action must not call back into {@link Leases}. */
export interface Actions {
  sendHeartbeat(id: number, leases: readonly Lease[], progress: readonly Progress[]): void;
  sendOutcome(lease: Lease, ended: Ended): void;
  /** Ask the attempt to stop. Its outcome is still sent. */
  cancel(lease: Lease, why: string, graceMs: number): void;
  /** The lease has ended, or ends soon. The outcome of its attempt does not count. */
  stop(lease: Lease, why: "lost" | "deadline", graceMs: number): void;
  /** This checkpoint and all earlier ones are stored. */
  committed(lease: Lease, number: number): void;
  refused(lease: Lease, number: number, why: string): void;
  /** The node does not answer heartbeats. */
  leaveNode(): void;
  /** An outcome or a checkpoint of this size was lost with two streams. A proxy may refuse it. */
  postponed(bytes: number): void;
}

interface Held {
  deadline: number;
  /** Set when the attempt has ended. It is sent until a node acknowledges it. */
  ended: Ended | undefined;
  /** On how many streams the outcome was sent, or else with how many the checkpoint was lost. */
  streams: number;
  readonly heartbeatTimeoutMs: number;
  /** The newest one, until it is known to be stored. `isSent` is about this stream. */
  checkpoint: { readonly number: number; readonly value: Stored; isSent: boolean } | undefined;
  hasProgressed: boolean;
  progressSentAt: number;
  logs: UnsentLines | undefined;
  usage: Usage | undefined;
}

interface Beat {
  readonly sentAt: number;
  /** False once the node has answered this heartbeat or a newer one, or was reported as silent. */
  isAwaited: boolean;
  readonly undecided: Set<Lease>;
  readonly checkpoints: Map<Lease, number>;
}

function bytesOf(stored: Stored): number {
  return isAppend(stored) ? stored.bytes : byteLength(stored);
}

/** The size of an outcome's values and texts. */
function sizeOf({ outcome }: Ended): number {
  if (outcome.kind === "succeeded") return byteLength(outcome.output);
  let bytes = 0;
  JSON.stringify(outcome, (_, value: unknown) => {
    if (typeof value === "string") bytes += Buffer.byteLength(value);
    if (value instanceof Uint8Array) bytes += value.byteLength;
    return value instanceof Uint8Array || typeof value === "bigint" ? undefined : value;
  });
  return bytes;
}

function pendingBytes({ ended, checkpoint }: Held): number {
  if (ended) return sizeOf(ended);
  return checkpoint ? bytesOf(checkpoint.value) : 0;
}

export class Leases {
  readonly #actions: Actions;
  readonly #held = new Map<Lease, Held>();
  /** Leases that need a heartbeat before the next regular one. */
  readonly #urgent = new Set<Lease>();
  readonly #beats = new Map<number, Beat>();
  readonly #over = new Set<Lease>();
  /** The same leases as a ring, so that the oldest is found at once. */
  readonly #overRing: Lease[] = [];
  #overCount = 0;
  /** The outcomes and checkpoints that wait on this stream, the smallest first. It is sent at `#postponedUntil`. */
  #postponed: { readonly lease: Lease; readonly bytes: number }[] = [];
  #postponedUntil = 0;
  #leaseMs = 30_000;
  #intervalMs = 10_000;
  #isConnected = false;
  #lastBeat = 0;
  #regularAt = Infinity;
  #soonAt = Infinity;
  /** No running attempt must be stopped before this time. */
  #earliestStop = Infinity;

  constructor(actions: Actions) {
    this.#actions = actions;
  }

  get size(): number {
    return this.#held.size;
  }

  /** All leases that are held. The worker names them when it registers. */
  inventory(): Lease[] {
    return [...this.#held.keys()];
  }

  /** When `tick` must be called next. `Infinity` if there is nothing to wait for. */
  nextTick(): number {
    if (!this.#isConnected) return this.#earliestStop;
    let next = Math.min(this.#earliestStop, this.#regularAt, this.#soonAt);
    for (const beat of this.#beats.values()) if (beat.isAwaited) next = Math.min(next, beat.sentAt + this.#silenceMs);
    return next;
  }

  tick(now: number): void {
    this.#stopExpired(now);
    this.#heartbeatIfDue(now);
    const next = this.#isConnected && this.#postponedUntil <= now ? this.#postponed.shift() : undefined;
    if (next) {
      this.#postponedUntil = now + this.#intervalMs;
      const held = this.#held.get(next.lease);
      if (held) this.#report(next.lease, held);
      if (held?.checkpoint) {
        held.checkpoint.isSent = false;
        this.#heartbeatBy(next.lease, now);
        this.#heartbeatIfDue(now);
      }
    }
    const silent = [...this.#beats.values()].filter((beat) => beat.isAwaited && beat.sentAt + this.#silenceMs <= now);
    for (const beat of silent) beat.isAwaited = false;
    if (silent.length > 0) this.#actions.leaveNode();
  }

  /** A node has accepted a new stream. This renews no lease. */
  registered(now: number, leaseMs: number, intervalMs: number): void {
    this.#leaseMs = leaseMs || this.#leaseMs;
    this.#intervalMs = intervalMs ? Math.min(intervalMs, this.#leaseMs / 2) : this.#leaseMs / 3;
    this.#isConnected = true;
    this.#postponed = [];
    this.#postponedUntil = now + this.#intervalMs;
    for (const [lease, held] of this.#held) {
      const bytes = held.streams >= STREAMS_MAX ? pendingBytes(held) : 0;
      if (bytes < LARGE_OUTCOME_BYTES) {
        this.#report(lease, held);
        continue;
      }
      if (held.streams === STREAMS_MAX) this.#actions.postponed(bytes);
      if (held.checkpoint) held.checkpoint.isSent = true;
      this.#postponed.push({ lease, bytes });
    }
    this.#postponed.sort((one, other) => one.bytes - other.bytes);
    if (this.#held.size === 0) return;
    this.#regularAt = now;
    this.#heartbeat(now);
  }

  /** The stream is closed. The deadlines stay in force. */
  disconnected(): void {
    this.#isConnected = false;
    this.#beats.clear();
    this.#regularAt = this.#soonAt = Infinity;
    for (const [lease, held] of this.#held) {
      const { checkpoint, logs } = held;
      logs?.streamClosed();
      if (!checkpoint) continue;
      if (checkpoint.isSent) held.streams++;
      checkpoint.isSent = false;
      this.#urgent.add(lease);
    }
  }

  /** A task has arrived. Returns true if it must be executed: a lease that is known is not executed again. */
  task(now: number, lease: Lease, heartbeatTimeoutMs: number): boolean {
    const held = this.#held.get(lease);
    if (held?.ended) this.#actions.sendOutcome(lease, held.ended);
    if (held || this.#over.has(lease)) return false;
    this.#hold(now, lease, heartbeatTimeoutMs);
    return true;
  }

  /** The outcome is dropped if the lease is over. */
  ended(lease: Lease, ended: Ended): void {
    const held = this.#held.get(lease);
    if (!held) return;
    held.ended = ended;
    held.streams = 0;
    held.checkpoint = undefined;
    held.hasProgressed = false;
    this.#urgent.delete(lease);
    if (this.#isConnected) this.#report(lease, held);
  }

  log(now: number, lease: Lease, timeMs: number, text: string): void {
    const held = this.#running(lease);
    if (!held) return;
    (held.logs ??= new UnsentLines()).push(timeMs, text);
    this.#heartbeatBy(lease, now + LOG_DELAY_MS);
    this.#heartbeatIfDue(now);
  }

  usage(now: number, lease: Lease, total: Usage): void {
    const held = this.#running(lease);
    if (!held) return;
    held.usage = total;
    this.#heartbeatBy(lease, now + LOG_DELAY_MS);
    this.#heartbeatIfDue(now);
  }

  /** It replaces an earlier checkpoint that was not sent yet. */
  checkpoint(now: number, lease: Lease, number: number, value: Stored): void {
    const held = this.#running(lease);
    if (!held) return;
    held.checkpoint = { number, value, isSent: false };
    held.streams = 0;
    this.#heartbeatBy(lease, now);
    this.#heartbeatIfDue(now);
  }

  progress(now: number, lease: Lease): void {
    const held = this.#running(lease);
    if (!held) return;
    held.hasProgressed = true;
    if (held.heartbeatTimeoutMs > 0) {
      this.#heartbeatBy(lease, Math.max(now, held.progressSentAt + held.heartbeatTimeoutMs / 3));
    }
    this.#heartbeatIfDue(now);
  }

  /** Forgetting the lease of an attempt that still runs would leave it without control. */
  outcomeAck(lease: Lease): void {
    if (this.#held.get(lease)?.ended) this.#forget(lease);
  }

  /** A task that never arrived is released. Its lease is held until that is acknowledged. */
  cancel(now: number, lease: Lease, why: string, graceMs: number): void {
    const held = this.#held.get(lease);
    if (held?.ended) {
      this.#actions.sendOutcome(lease, held.ended);
    } else if (held) {
      this.#actions.cancel(lease, why, graceMs);
    } else if (!this.#over.has(lease)) {
      this.#hold(now, lease, 0);
      this.ended(lease, { outcome: { kind: "released" } });
    }
  }

  heartbeatAck(now: number, id: number, renewed: readonly Lease[], lost: readonly Lease[]): void {
    for (const lease of lost) this.#stop(lease, "lost", 0);
    const beat = this.#beats.get(id);
    if (!beat) return;
    // The node is not silent, even if it never answers older heartbeats. Those with a checkpoint are kept, because a
    // commit may take longer than the answer to a newer heartbeat.
    for (const [olderId, older] of this.#beats) {
      if (olderId >= id) break;
      if (older.isAwaited && older.checkpoints.size === 0) this.#beats.delete(olderId);
      older.isAwaited = false;
    }
    beat.isAwaited = false;
    for (const lease of renewed) this.#renew(lease, beat);
    for (const lease of beat.undecided) {
      const held = this.#held.get(lease);
      if (held?.checkpoint) held.checkpoint.isSent = false;
      if (held) this.#heartbeatBy(lease, now + this.#askAgainMs);
      else beat.undecided.delete(lease);
    }
    if (beat.undecided.size === 0) this.#beats.delete(id);
    if (this.#urgent.size === 0) this.#soonAt = Infinity;
  }

  /** The checkpoint is not sent again, and the acknowledgement of its heartbeat does not commit it. */
  checkpointRefused(lease: Lease, heartbeatId: number, why: string): void {
    const checkpoints = this.#beats.get(heartbeatId)?.checkpoints;
    const number = checkpoints?.get(lease);
    if (number === undefined) return;
    checkpoints?.delete(lease);
    const held = this.#held.get(lease);
    if (held?.checkpoint?.number === number) held.checkpoint = undefined;
    this.#actions.refused(lease, number, why);
  }

  /** Short enough for a second try at another node within one lease. */
  get #silenceMs(): number {
    return this.#intervalMs / 2;
  }

  /** The wait for a decision about a lease. Its shard may be electing a leader. */
  get #askAgainMs(): number {
    return this.#intervalMs / 5;
  }

  /** How long before its deadline an attempt is told to stop. */
  get #stopMarginMs(): number {
    return Math.min(this.#leaseMs / 30, 1000);
  }

  #running(lease: Lease): Held | undefined {
    const held = this.#held.get(lease);
    return held?.ended ? undefined : held;
  }

  #hold(now: number, lease: Lease, heartbeatTimeoutMs: number): void {
    // The task was on its way for an unknown time.
    const deadline = now + (this.#leaseMs * 3) / 4;
    this.#held.set(lease, {
      deadline,
      ended: undefined,
      streams: 0,
      heartbeatTimeoutMs,
      checkpoint: undefined,
      hasProgressed: false,
      progressSentAt: now,
      logs: undefined,
      usage: undefined,
    });
    this.#earliestStop = Math.min(this.#earliestStop, deadline - this.#stopMarginMs);
    this.#regularAt = Math.min(this.#regularAt, now + this.#intervalMs / 2);
  }

  #renew(lease: Lease, beat: Beat): void {
    beat.undecided.delete(lease);
    this.#urgent.delete(lease);
    const held = this.#held.get(lease);
    if (!held) return;
    // Counted from the sending, because the answer was on its way for an unknown time.
    held.deadline = Math.max(held.deadline, beat.sentAt + this.#leaseMs);
    const number = beat.checkpoints.get(lease);
    if (number !== undefined) {
      if (held.checkpoint && held.checkpoint.number <= number) held.checkpoint = undefined;
      this.#actions.committed(lease, number);
    }
    if (held.checkpoint?.isSent === false || held.logs?.bytes) this.#urgent.add(lease);
  }

  #report(lease: Lease, held: Held): void {
    const { ended, logs } = held;
    if (!ended) return;
    held.streams++;
    // Nodes accept no lines after the outcome. This heartbeat needs no answer.
    if (logs?.bytes) this.#actions.sendHeartbeat(++this.#lastBeat, [lease], [{ lease, logs: logs.take() }]);
    this.#actions.sendOutcome(lease, ended);
  }

  #heartbeatBy(lease: Lease, at: number): void {
    this.#urgent.add(lease);
    this.#soonAt = Math.min(this.#soonAt, at);
  }

  #heartbeatIfDue(now: number): void {
    if (this.#isConnected && Math.min(this.#regularAt, this.#soonAt) <= now) this.#heartbeat(now);
  }

  /** For all leases at the regular time, otherwise for the urgent ones. */
  #heartbeat(now: number): void {
    for (const [id, earlier] of this.#beats) {
      if (earlier.sentAt + this.#askAgainMs > now) break;
      for (const [lease, number] of earlier.checkpoints) {
        const checkpoint = this.#held.get(lease)?.checkpoint;
        if (checkpoint?.number === number) checkpoint.isSent = false;
      }
      if (!earlier.isAwaited && earlier.sentAt + this.#leaseMs <= now) this.#beats.delete(id);
    }
    const isRegular = this.#regularAt <= now;
    if (isRegular) this.#regularAt = now + this.#intervalMs;
    const leases = isRegular ? this.inventory() : [...this.#urgent].filter((lease) => this.#held.has(lease));
    this.#urgent.clear();
    this.#soonAt = Infinity;
    if (leases.length === 0) return;

    const beat: Beat = { sentAt: now, isAwaited: true, undecided: new Set(leases), checkpoints: new Map() };
    const progress: Progress[] = [];
    let room = HEARTBEAT_BYTES_MAX;
    for (const lease of leases) {
      // The answer removes the leases that it decides.
      this.#heartbeatBy(lease, now + this.#askAgainMs);
      const held = this.#held.get(lease)!;
      const checkpoint = held.checkpoint?.isSent ? undefined : held.checkpoint;
      if (!checkpoint && !held.hasProgressed && !held.logs?.bytes && !held.usage) continue;
      const bytes = (checkpoint ? bytesOf(checkpoint.value) : 0) + (held.logs?.bytes ?? 0);
      if (bytes > room) {
        this.#heartbeatBy(lease, now);
        continue;
      }
      room -= bytes;
      progress.push({ lease, checkpoint: checkpoint?.value, logs: held.logs?.take() ?? [], usage: held.usage });
      held.hasProgressed = false;
      held.progressSentAt = now;
      held.usage = undefined;
      if (!checkpoint) continue;
      checkpoint.isSent = true;
      beat.checkpoints.set(lease, checkpoint.number);
    }
    this.#beats.set(++this.#lastBeat, beat);
    this.#actions.sendHeartbeat(this.#lastBeat, leases, progress);
  }

  #stopExpired(now: number): void {
    if (now < this.#earliestStop) return;
    this.#earliestStop = Infinity;
    for (const [lease, { deadline, ended }] of this.#held) {
      // An outcome has no deadline.
      if (ended) continue;
      const stopAt = deadline - this.#stopMarginMs;
      if (stopAt <= now) this.#stop(lease, "deadline", Math.max(deadline - now, 0));
      else this.#earliestStop = Math.min(this.#earliestStop, stopAt);
    }
  }

  #stop(lease: Lease, why: "lost" | "deadline", graceMs: number): void {
    const held = this.#held.get(lease);
    if (!held) return;
    this.#forget(lease);
    if (!held.ended) this.#actions.stop(lease, why, graceMs);
  }

  #forget(lease: Lease): void {
    this.#held.delete(lease);
    this.#urgent.delete(lease);
    const place = this.#overCount++ % OVER_MAX;
    this.#over.delete(this.#overRing[place] ?? lease);
    this.#over.add((this.#overRing[place] = lease));
    if (this.#held.size > 0) return;
    this.#beats.clear();
    this.#regularAt = this.#soonAt = this.#earliestStop = Infinity;
  }
}
