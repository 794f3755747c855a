import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { call } from "../../connection/call.js";
import type { Endpoint } from "../../connection/endpoint.js";
import { Nodes } from "../../connection/nodes.js";
import { isLasting, PROXY_ANSWERED } from "../../connection/status.js";
import { entryOf } from "../../durable/messages.js";
import { ApiError, ConfigurationError, messageOf, UnavailableError } from "../../errors.js";
import { AccessService } from "../../gen/quorus/v1/access_pb.js";
import type { Task, WorkerRegistered, WorkResponse } from "../../gen/quorus/v1/worker_pb.js";
import type { Logger } from "../../logger.js";
import { Awake, AWAKE_EVERY_MS, PAUSE_MIN_MS } from "../awake.js";
import type { Cancellation } from "../errors.js";
import type { Lease, Notice, PostedError, Report, ThreadData } from "../protocol.js";
import { Leases } from "./leases.js";
import { Link } from "./link.js";
import { assignmentOf, bytesOf, heartbeat, leaseOf, outcome, type Request } from "./wire.js";

/** How long a stopping worker takes and releases tasks that were leased before the cluster knew of the stop. */
const LATE_TASKS_MS = 300;
/** The time that attempts have to stop after the shutdown grace. */
const STOP_MS = 5000;
/** Further time for nodes to acknowledge the last outcomes. */
const FLUSH_MS = 3000;
/** How long the worker asks for the prefix of its name before it warns. */
const NAME_MS = 3000;
/** Longer timers fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;
const REFUSALS = new Set(["INVALID_ARGUMENT", "PERMISSION_DENIED", "UNAUTHENTICATED", "UNIMPLEMENTED"]);

/** The lease thread: passes messages of the node, reports of attempts and the time to {@link Leases}. */
export class Driver {
  readonly #data: ThreadData;
  readonly #nodes: Nodes;
  readonly #link: Link;
  readonly #leases: Leases;
  /** Whoever knows it can take the worker's tasks. */
  readonly #incarnation = randomBytes(12).toString("base64url");
  /** Attempts that have not reported their end, also those whose lease is over. */
  readonly #live = new Set<Lease>();
  #name = "";
  #session = 0n;
  #capacity: number;
  #phase: "working" | "draining" | "stopped" = "working";
  #expectsTasks = true;
  /** Once a node has accepted the worker, its configuration is valid, and a later refusal is not final. */
  #wasAccepted = false;
  /** How many nodes in a row had an error that waiting does not repair. */
  #lasting = 0;
  /** The sorts of trouble that were logged, so that each is logged once until it is over. */
  readonly #told = new Set<"outage" | "refusal" | "silence">();
  #isSilent = false;
  #notices: Notice[] = [];
  #timer: NodeJS.Timeout | undefined;
  #timerAt = Infinity;
  #awakeAt = performance.now();
  /** The first deadline of a lease assumes that its task arrived within this time. */
  #pauseMaxMs = Infinity;

  constructor(data: ThreadData) {
    this.#data = data;
    this.#capacity = data.concurrency;
    this.#nodes = new Nodes(data.settings);
    this.#link = new Link(this.#nodes, {
      register: () => this.#register(),
      message: (message, node) => this.#onMessage(message, node),
      closed: (error) => this.#onClosed(error),
    });
    this.#leases = new Leases({
      sendHeartbeat: (id, leases, progress) => this.#link.send(heartbeat(id, leases, progress)),
      sendOutcome: (lease, ended) => this.#link.send(outcome(lease, ended)),
      cancel: (lease, message, graceMs) => this.#cancel(lease, { reason: "requested", message, graceMs }),
      stop: (lease, why, graceMs) => {
        const message = why === "lost" ? "its lease has ended" : "no node renewed its lease in time";
        this.#log(why === "lost" ? "info" : "warn", `an attempt is stopped: ${message}`);
        this.#cancel(lease, { reason: "lease_lost", message, graceMs });
      },
      committed: (lease, number) => this.#notify({ kind: "committed", lease, number }),
      refused: (lease, number, why) => this.#notify({ kind: "refused", lease, number, why }),
      leaveNode: () => (this.#isSilent = true),
      postponed: (bytes) => {
        const what = `a checkpoint or an outcome of ${bytes} bytes was lost with two streams, so a proxy may refuse it`;
        const remedy = "Raise the limit of the proxy; in nginx, set `client_max_body_size 0`";
        this.#log("warn", `${what}. It is tried again between other tasks. ${remedy}`);
      },
    });
  }

  async start(): Promise<void> {
    this.#data.port.on("message", (report: Report) => this.#onReport(report));
    this.#stayAwake();
    try {
      await this.#nodes.prepare();
      this.#name = this.#data.name ?? (await this.#defaultName());
      if (this.#phase === "working") this.#link.open();
    } catch (error) {
      await this.#stop(error instanceof UnavailableError ? error.cause : error);
    }
  }

  #stayAwake(): void {
    const awake = new Awake(this.#data.awake);
    awake.caughtUp(process.hrtime.bigint());
    setInterval(() => {
      const atNs = process.hrtime.bigint();
      this.#onTimer();
      // After the notices of this turn.
      setImmediate(() => awake.caughtUp(atNs));
    }, AWAKE_EVERY_MS).unref();
  }

  /**
   * Gives up the stream after a pause of the process, because tasks may have waited in it beyond their leases. The next
   * stream brings those again that are still valid.
   */
  #leaveIfPaused(now: number): boolean {
    const pauseMs = now - this.#awakeAt;
    this.#awakeAt = now;
    if (pauseMs <= this.#pauseMaxMs) return false;
    this.#log("warn", `the worker was paused for ${Math.floor(pauseMs / 1000)} s, connecting again`);
    this.#link.leave();
    return true;
  }

  /** A key may demand a prefix, which only the cluster knows. */
  async #defaultName(): Promise<string> {
    const name = `${hostname()}-${process.pid}-${randomBytes(2).toString("hex")}`;
    const { key, keyFile, tls } = this.#data.settings;
    if (!key && !keyFile && !tls.cert) return name;
    for (;;) {
      try {
        const { namePrefix } = await call(this.#nodes, AccessService.method.whoAmI, {}, { timeoutMs: NAME_MS });
        return name.startsWith(namePrefix) ? name : `${namePrefix.replace(/-+$/, "")}-${name}`;
      } catch (error) {
        if (error instanceof ApiError && error.code === "UNIMPLEMENTED") return name;
        if (!(error instanceof UnavailableError) || isLasting(error.cause)) throw error;
        this.#tell("outage", `waiting for a node: ${error.message}`);
      }
    }
  }

  #register(): Request {
    const { queues, concurrency, labels, taskTypes } = this.#data;
    // A worker that is stopping can say 0 only after `registered`. Until then, a lease that it holds takes this slot.
    const capacity = this.#phase === "working" ? concurrency : 1;
    const held = this.#leases.inventory().map(bytesOf);
    const identity = { name: this.#name, incarnation: this.#incarnation, session: ++this.#session };
    const abilities = { watchesNode: true, readsJournals: true };
    return { case: "register", value: { ...identity, queues, capacity, labels, taskTypes, held, ...abilities } };
  }

  #onMessage({ case: kind, value }: WorkResponse["message"], node: Endpoint): void {
    const now = performance.now();
    if (this.#leaveIfPaused(now)) return;
    const leases = this.#leases;
    // A node accepts workers also while it can't answer heartbeats.
    const isAnswer = kind !== "registered" || leases.size === 0;
    if (isAnswer && this.#told.delete("silence")) this.#log("info", `the worker goes on at ${node.address}`);
    switch (kind) {
      case "registered":
        this.#onRegistered(now, value);
        break;
      case "task":
        this.#onTask(now, value);
        break;
      case "heartbeatAck":
        leases.heartbeatAck(now, Number(value.id), value.renewed.map(leaseOf), value.lost.map(leaseOf));
        break;
      case "outcomeAck":
        if (!value.accepted) this.#log("warn", `an outcome was refused: ${value.message}`);
        leases.outcomeAck(leaseOf(value.lease));
        break;
      case "cancel":
        leases.cancel(now, leaseOf(value.lease), value.reason, Number(value.graceMs));
        break;
      case "checkpointRefused":
        if (value.heartbeatId === 0n)
          this.#log("warn", `the checkpoint of a released task was refused: ${value.message}`);
        leases.checkpointRefused(leaseOf(value.lease), Number(value.heartbeatId), value.message);
        break;
      case "journal":
        this.#notify({
          kind: "answer",
          lease: leaseOf(value.lease),
          offset: value.offset,
          entries: value.entries.map(entryOf),
        });
        break;
      case "drain":
        this.#log("info", `${node.address} stops or is cut off, connecting to another node`);
        this.#link.leave();
        break;
    }
    this.#afterEvent();
  }

  #onRegistered(now: number, { node, leaseMs, heartbeatIntervalMs }: WorkerRegistered): void {
    const message = `worker ${this.#name} is registered at node ${node}, for ${this.#data.queues.join(", ")}`;
    this.#log(this.#told.has("silence") ? "debug" : "info", message);
    this.#notify({ kind: "registered", name: this.#name });
    this.#wasAccepted = true;
    this.#told.delete("outage");
    this.#told.delete("refusal");
    if (this.#phase !== "working" || this.#capacity < this.#data.concurrency) this.#sendCapacity();
    this.#pauseMaxMs = Math.max(Number(leaseMs) / 4, PAUSE_MIN_MS);
    this.#leases.registered(now, Number(leaseMs), Number(heartbeatIntervalMs));
  }

  #onTask(now: number, message: Task): void {
    const lease = leaseOf(message.lease);
    if (!this.#leases.task(now, lease, Number(message.heartbeatTimeoutMs))) return;
    const task = assignmentOf(message, lease);
    if (this.#phase === "working") {
      this.#live.add(lease);
      this.#notify({ kind: "task", task });
    } else {
      this.#leases.ended(lease, { outcome: { kind: "released", checkpoint: task.checkpoint } });
    }
  }

  #onClosed(error: unknown): void {
    this.#leases.disconnected();
    if (error === undefined) return;
    const isApiError = error instanceof ApiError;
    const isRefusal = !isApiError || REFUSALS.has(error.code);
    this.#lasting = isApiError && isLasting(error) ? this.#lasting + 1 : 0;
    // A key that was revoked does not come back.
    const isRevoked = isApiError && error.code === "UNAUTHENTICATED";
    if (isRevoked || (!this.#wasAccepted && (isRefusal || this.#lasting >= this.#nodes.all.length))) {
      void this.#stop(error);
    } else {
      const isOfProxy = messageOf(error).includes(PROXY_ANSWERED);
      const trouble = isRefusal || isOfProxy || this.#lasting > 0 ? "refusal" : "outage";
      this.#tell(trouble, `no connection, trying the next node: ${messageOf(error)}`);
    }
  }

  #onReport(report: Report): void {
    const now = performance.now();
    switch (report.kind) {
      case "ended":
        this.#live.delete(report.lease);
        this.#leases.ended(report.lease, report);
        break;
      case "checkpoint":
        this.#leases.checkpoint(now, report.lease, report.number, report.value);
        break;
      case "log":
        this.#leases.log(now, report.lease, report.timeMs, report.text);
        break;
      case "usage":
        this.#leases.usage(now, report.lease, report.usage);
        break;
      case "progress":
        this.#leases.progress(now, report.lease);
        break;
      case "capacity":
        this.#capacity = report.slots;
        this.#sendCapacity();
        break;
      case "shutdown":
        this.#drain();
        break;
    }
    this.#afterEvent();
  }

  #onTimer(): void {
    this.#timerAt = Infinity;
    const now = performance.now();
    this.#leaveIfPaused(now);
    this.#leases.tick(now);
    if (this.#isSilent) {
      this.#isSilent = false;
      this.#tell("silence", "heartbeats are not answered: the node hangs, or a shard has no leader. Trying the others");
      void this.#link.moveOn();
    }
    this.#afterEvent();
  }

  #afterEvent(): void {
    if (!this.#expectsTasks && this.#leases.size === 0 && this.#live.size === 0) void this.#stop();
    // A timer that fires too early does no harm, and is cheaper than a new one for each message.
    const at = this.#leases.nextTick();
    if (at >= this.#timerAt) return;
    this.#timerAt = at;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#onTimer(), Math.max(Math.ceil(at - performance.now()), 0));
  }

  #drain(): void {
    if (this.#phase !== "working") return;
    this.#phase = "draining";
    this.#log("info", `the worker is stopping, and takes no more tasks; running attempts: ${this.#live.size}`);
    this.#sendCapacity();
    this.#expectsTasks = this.#wasAccepted;
    setTimeout(() => {
      this.#expectsTasks = false;
      this.#afterEvent();
    }, LATE_TASKS_MS);
    const stopAttempts = () => {
      const cancellation = { reason: "shutdown", message: "the worker is stopping", graceMs: STOP_MS } as const;
      for (const lease of this.#live) this.#cancel(lease, cancellation);
      setTimeout(() => void this.#stop(), STOP_MS + FLUSH_MS);
    };
    setTimeout(stopAttempts, Math.min(this.#data.shutdownGraceMs, TIMER_MS_MAX));
  }

  async #stop(error?: unknown): Promise<void> {
    if (this.#phase === "stopped") return;
    this.#phase = "stopped";
    await this.#link.close();
    this.#nodes.close();
    if (error === undefined) this.#log("info", "the worker has stopped");
    this.#notify({ kind: "stopped", error: error === undefined ? undefined : posted(error) });
  }

  #sendCapacity(): void {
    this.#link.send({ case: "capacity", value: { capacity: this.#phase === "working" ? this.#capacity : 0 } });
  }

  #cancel(lease: Lease, cancellation: Cancellation): void {
    this.#notify({ kind: "cancel", lease, cancellation });
  }

  #tell(trouble: "outage" | "refusal" | "silence", message: string): void {
    this.#log(this.#told.has(trouble) ? "debug" : "warn", message);
    this.#told.add(trouble);
  }

  #log(level: keyof Logger, message: string): void {
    this.#notify({ kind: "log", level, message });
  }

  /** Notices of one turn of the event loop are posted together, so the main thread is woken once. */
  #notify(notice: Notice): void {
    if (this.#notices.push(notice) > 1) return;
    setImmediate(() => {
      this.#data.port.postMessage(this.#notices);
      this.#notices = [];
    });
  }
}

function posted(error: unknown): PostedError {
  if (error instanceof ConfigurationError) return { message: error.message };
  if (!(error instanceof ApiError)) return { code: "INTERNAL", message: messageOf(error) };
  const { code, reason, message, violations, metadata } = error;
  return { code, reason, message: `the worker can't work: ${message}`, violations, metadata };
}
