import { type ConnectionOptions, currentKey, resolveSettings, type Settings } from "../connection/settings.js";
import { Encryption } from "../encryption.js";
import { ConfigurationError, messageOf, QuorusError } from "../errors.js";
import { defaultLogger, type Logger } from "../logger.js";
import { Secrets, type SecretsOptions } from "../secrets/secrets.js";
import { VERSION } from "../version.js";
import { undoTaskOf } from "./contexts.js";
import type { Tools } from "./execute.js";
import { Executor } from "./executor.js";
import { type Task, task, type TaskDefiner } from "./task.js";

const CONCURRENCY_MAX = 100_000;
const SIGNALS = ["SIGINT", "SIGTERM"] as const;
/** A signal to a group of processes comes twice if a parent, such as npm or tsx, also passes it on. */
const SAME_SIGNAL_MS = 1000;

/** Options of a {@link Worker}. */
export interface WorkerOptions extends ConnectionOptions {
  /** The tasks that it executes. `worker.task` adds more. */
  tasks?: Iterable<Task<never>>;
  /** The queues from which it takes tasks. Default: those that its tasks name, and `default` for the others. */
  queues?: readonly string[];
  /** Its slots: how many attempts run at a time, unless their steps take several slots. Default: 1. */
  concurrency?: number;
  /**
   * If a worker starts again under its old name, the tasks of the old process are released sooner.
   * Default: `QUORUS_WORKER_NAME`, else host, process id and a random part, after the prefix that the key demands.
   */
  name?: string;
  /** People see them, and the `selectors` of tasks match them. */
  labels?: Readonly<Record<string, string>>;
  secrets?: SecretsOptions;
  /** Decrypts inputs, and encrypts outputs and checkpoints. Default: `QUORUS_ENCRYPTION_KEYS` and `QUORUS_ENCRYPT`. */
  encryption?: Encryption;
  /** How long running attempts may go on when the worker stops. Then their tasks are released. Default: 30 s. */
  shutdownGraceMs?: number;
  /** Default: lines on stderr. */
  logger?: Logger;
}

/**
 * Executes tasks of a cluster in this process. A thread of its own renews the leases, and changes to another node if one
 * fails.
 *
 * @example
 * const worker = new Worker({ queues: ["payments"], concurrency: 20 });
 * worker.task("charge", (order: Order, ctx) => bank.charge(order, ctx.idempotencyKey, ctx.signal));
 * await worker.run();
 */
export class Worker implements AsyncDisposable {
  readonly #options: WorkerOptions;
  readonly #settings: Settings;
  readonly #tasks = new Map<string, Task<never>>();
  readonly #tools: Tools;
  #name: string | undefined;
  #executor: Executor | undefined;

  constructor(options: WorkerOptions = {}) {
    const { env = process.env, concurrency = 1, shutdownGraceMs = 0, queues = [] } = options;
    if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > CONCURRENCY_MAX) {
      throw new ConfigurationError(`the concurrency is ${concurrency}, expected 1 to ${CONCURRENCY_MAX}`);
    }
    if (!(shutdownGraceMs >= 0)) {
      throw new ConfigurationError(`shutdownGraceMs is ${shutdownGraceMs}, expected a number from 0`);
    }
    if (!Array.isArray(queues)) throw new ConfigurationError("queues must be a list of names");
    this.#options = options;
    this.#settings = resolveSettings(options);
    this.#name = options.name || env.QUORUS_WORKER_NAME || undefined;
    this.#tools = {
      tasks: this.#tasks,
      secrets: new Secrets(options.secrets ?? {}, env),
      encryption: options.encryption ?? Encryption.fromEnvironment(env),
      logger: options.logger ?? defaultLogger,
    };
    for (const given of options.tasks ?? []) this.#add(given);
  }

  /** A default name is known once a node has accepted the worker. */
  get name(): string | undefined {
    return this.#name;
  }

  /** Defines a task like the function `task`, and adds it to this worker. */
  readonly task: TaskDefiner = ((...args: Parameters<TaskDefiner>) => this.#add(task(...args))) as TaskDefiner;

  /**
   * Works until the signal is aborted, or without one until SIGINT or SIGTERM, and then stops like {@link stop}.
   * Another SIGINT or SIGTERM, more than a second later, ends the process at once.
   *
   * @throws {ApiError} if the cluster refuses the worker, or its key is revoked.
   */
  async run({ signal }: { signal?: AbortSignal } = {}): Promise<void> {
    if (signal?.aborted) return;
    const executor = this.#launch(() => {});
    const unlisten = () => {
      signal?.removeEventListener("abort", shutDown);
      for (const name of SIGNALS) process.off(name, shutDown);
    };
    const shutDown = () => {
      setTimeout(unlisten, SAME_SIGNAL_MS).unref();
      executor.report({ kind: "shutdown" });
    };
    if (signal) signal.addEventListener("abort", shutDown);
    else for (const name of SIGNALS) process.on(name, shutDown);
    await executor.stopped.finally(unlisten);
  }

  /**
   * Begins to work in the background, and resolves when a node has accepted the worker. It waits for one as long as it
   * takes. If the worker fails later, it logs why, and {@link stop} rejects.
   */
  async start(): Promise<void> {
    const executor = await new Promise<Executor>((resolve, reject) => {
      const launched = this.#launch(() => resolve(launched));
      launched.stopped.then(() => reject(new QuorusError("the worker was stopped before a node accepted it")), reject);
    });
    executor.stopped.catch((error: unknown) => this.#tools.logger.error(`the worker has stopped: ${messageOf(error)}`));
  }

  /** Takes no more tasks, and lets attempts go on for `shutdownGraceMs`. Then it asks them to stop, and releases their tasks. */
  async stop(): Promise<void> {
    this.#executor?.report({ kind: "shutdown" });
    await this.#executor?.stopped;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  #add<T extends Task<never>>(added: T): T {
    if (this.#executor) throw new ConfigurationError("tasks must be added before the worker starts");
    if (this.#tasks.has(added.type)) throw new ConfigurationError(`there are two tasks of the type \`${added.type}\``);
    this.#tasks.set(added.type, added);
    if (added.undo) this.#add(undoTaskOf(added));
    return added;
  }

  #launch(onRegistered: () => void): Executor {
    if (this.#executor) throw new QuorusError("a worker can be started only once; create a new one");
    if (this.#tasks.size === 0) throw new ConfigurationError("the worker has no tasks: add one with worker.task()");
    // A file that can't be read is a mistake now. Later it may be in the middle of being replaced.
    currentKey(this.#settings);
    const { queues = [], concurrency = 1, labels = {}, shutdownGraceMs = 30_000 } = this.#options;
    const { region } = this.#settings;
    const named = [...this.#tasks.values()].map(({ queue }) => queue ?? "default");
    const data = {
      settings: this.#settings,
      name: this.#name,
      queues: [...new Set(queues.length > 0 ? queues : named)],
      concurrency,
      labels: { "quorus.sdk": `typescript/${VERSION}`, ...(region ? { region } : {}), ...labels },
      taskTypes: [...this.#tasks.keys()],
      shutdownGraceMs,
    };
    return (this.#executor = new Executor(data, this.#tools, (name) => {
      this.#name = name;
      onRegistered();
    }));
  }
}
