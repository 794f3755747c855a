import { AsyncResource } from "node:async_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker as Thread } from "node:worker_threads";
import type { Encryption } from "../encryption.js";
import { ApiError, ConfigurationError, QuorusError } from "../errors.js";
import { Attempt, type Host } from "./attempt.js";
import { Awake } from "./awake.js";
import type { Cancellation } from "./errors.js";
import { execute, nameOf, stopped, type Tools } from "./execute.js";
import type { Assignment, Lease, Notice, Outcome, PostedError, Report, ThreadData } from "./protocol.js";
import { Slots } from "./slots.js";
import { catchStrays } from "./strays.js";

/** How long after its grace period a function may still run without a warning. */
const OVERDUE_AFTER_MS = 1000;
const CATCH_UP_POLL_MS = 10;

interface Running {
  readonly attempt: Attempt;
  readonly slots: number;
  overdue?: NodeJS.Timeout;
}

/** The main thread's side of a running worker: starts the lease thread, and executes the tasks that it announces. */
export class Executor implements Host {
  /** Resolves when the worker has stopped. Rejects if it could not go on. */
  readonly stopped: Promise<void>;
  readonly encryption: Encryption | undefined;
  readonly answersPolls = true;
  isStopping = false;
  readonly #stopCatching = catchStrays();
  readonly #tools: Tools;
  readonly #concurrency: number;
  readonly #onRegistered: (name: string) => void;
  readonly #port: MessagePort;
  readonly #thread: Thread;
  readonly #slots: Slots;
  readonly #awake = new Awake();
  /** Keeps the `AsyncLocalStorage` of a task that polls from reaching the tasks that it finds. */
  readonly #scope = new AsyncResource("quorus.Worker");
  readonly #running = new Map<Lease, Running>();
  /** Functions that go on although they should have stopped. */
  readonly #overdue = new Set<Running>();
  #error: Error | undefined;
  #isPolling = false;
  #isStopped = false;

  constructor(data: Omit<ThreadData, "port" | "awake">, tools: Tools, onRegistered: (name: string) => void) {
    const { port1, port2: port } = new MessageChannel();
    this.encryption = tools.encryption;
    this.#tools = tools;
    this.#concurrency = data.concurrency;
    this.#onRegistered = onRegistered;
    this.#slots = new Slots(data.concurrency);
    this.#port = port1.on("message", (notices: Notice[]) => this.poll(notices));
    // The thread runs only code of this library. Loaders and flags of the program would be in its way.
    this.#thread = new Thread(new URL("./thread/main.js", import.meta.url), {
      workerData: { ...data, port, awake: this.#awake.memory } satisfies ThreadData,
      transferList: [port],
      execArgv: [],
    });
    this.#thread.on("error", (cause: Error) => {
      const hint = "code" in cause && /NOT_FOUND/.test(String(cause.code)) ? "; keep quorus-sdk out of the bundle" : "";
      this.#error ??= new QuorusError(`the thread that renews leases has failed: ${cause.message}${hint}`, { cause });
    });
    this.stopped = new Promise((resolve) => this.#thread.once("exit", resolve)).then(() => this.#onExit());
  }

  now(): number {
    return Date.now();
  }

  report(report: Report): void {
    this.isStopping ||= report.kind === "shutdown";
    this.#port.postMessage(report);
  }

  poll(received?: Notice[]): void {
    if (this.#isPolling) return;
    this.#isPolling = true;
    try {
      let notices: Notice[] | undefined = received;
      do for (const notice of notices ?? []) this.#handle(notice);
      while ((notices = receiveMessageOnPort(this.#port)?.message));
    } finally {
      this.#isPolling = false;
    }
  }

  #handle(notice: Notice): void {
    switch (notice.kind) {
      case "task":
        return this.#start(notice.task);
      case "cancel":
        return this.#cancel(this.#running.get(notice.lease), notice.cancellation);
      case "committed":
        return this.#running.get(notice.lease)?.attempt.committed(notice.number);
      case "refused":
        return this.#running.get(notice.lease)?.attempt.refused(notice.number, notice.why);
      case "answer":
        return this.#running.get(notice.lease)?.attempt.answered(notice.offset, notice.entries);
      case "log":
        return this.#tools.logger[notice.level](notice.message);
      case "registered":
        return this.#onRegistered(notice.name);
      case "stopped":
        this.#isStopped = true;
        this.#error ??= notice.error && errorOf(notice.error);
        return void this.#thread.terminate();
    }
  }

  #start(task: Assignment): void {
    const running = { attempt: new Attempt(task, this), slots: Math.min(task.slots || 1, this.#concurrency) };
    this.#running.set(task.lease, running);
    // Not at once: the function of another task may be polling, and a later notice may stop this attempt.
    this.#scope.runInAsyncScope(() => setImmediate(() => void this.#run(running)));
  }

  async #run(running: Running): Promise<void> {
    const { attempt, slots } = running;
    const { lease } = attempt.task;
    const hasSlots = this.#slots.tryTake(slots) || (await this.#slots.take(slots, attempt.signal));
    while (this.#awake.isBehind && !attempt.cancellation) await sleep(CATCH_UP_POLL_MS);
    const outcome = hasSlots ? await execute(attempt, this.#tools).catch(unreadable) : stopped(attempt, true);
    attempt.end();
    clearTimeout(running.overdue);
    this.#running.delete(lease);
    this.report({ kind: "ended", lease, outcome, usage: attempt.usage });
    if (hasSlots) this.#slots.give(slots);
    if (this.#overdue.delete(running)) this.#reportCapacity();
  }

  #cancel(running: Running | undefined, cancellation: Cancellation): void {
    if (!running?.attempt.cancel(cancellation)) return;
    const warn = () => {
      const why = `${nameOf(running.attempt)} goes on, although it must stop (${cancellation.message})`;
      this.#tools.logger.warn(`${why}. It keeps its slots. Pass ctx.signal to the calls that it waits for`);
      // While the lease is held, nodes count these slots themselves.
      if (cancellation.reason !== "lease_lost") return;
      this.#overdue.add(running);
      this.#reportCapacity();
    };
    clearTimeout(running.overdue);
    running.overdue = setTimeout(warn, cancellation.graceMs + OVERDUE_AFTER_MS).unref();
  }

  #reportCapacity(): void {
    const taken = [...this.#overdue].reduce((sum, { slots }) => sum + slots, 0);
    this.report({ kind: "capacity", slots: Math.max(this.#concurrency - taken, 0) });
  }

  #onExit(): void {
    this.poll();
    this.#port.close();
    this.#stopCatching();
    for (const running of this.#running.values()) {
      this.#cancel(running, { reason: "lease_lost", message: "the worker has stopped", graceMs: 0 });
    }
    if (this.#error) throw this.#error;
    if (!this.#isStopped) throw new QuorusError("the thread that renews leases has ended");
  }
}

function errorOf({ code, message, ...details }: PostedError): Error {
  return code ? new ApiError(code, message, details) : new ConfigurationError(message);
}

/** What the function threw can't be described: a getter of it throws, for example. Its text is not masked, so it is left out. */
function unreadable(): Outcome {
  return { kind: "failed", failure: { type: "Error", message: "the function threw a value that can't be read" } };
}
