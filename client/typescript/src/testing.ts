/**
 * Starts a real cluster for tests, or plays a function without one.
 *
 * @packageDocumentation
 */

import { type ChildProcess, spawn } from "node:child_process";
import { join } from "node:path";
import { Client, type ClientOptions } from "./client/client.js";
import type { Environment } from "./environment.js";
import { QuorusError } from "./errors.js";
import { defaultLogger } from "./logger.js";
import { Worker, type WorkerOptions } from "./worker/worker.js";

export { play, type Played, type PlayedReply } from "./testing/play.js";
export { type Misfit, replay, ReplayError, type ReplaySource } from "./testing/replay.js";
export type { PlayedSignal, PlayOptions } from "./testing/stage.js";

/** Options of {@link DevCluster.start}. */
export interface DevClusterOptions {
  /** Default: 1. */
  nodes?: number;
  /** Default: 2, so that the cluster starts quickly. */
  shards?: number;
  /** Flags for each node, as for `quorusd serve`: `["--lease", "5s"]`. */
  flags?: readonly string[];
  /** More variables for the nodes, such as the secrets of `http` steps. */
  env?: Environment;
  /** The path of `quorusd`. Default: that in the folder `QUORUS_PROGRAMS`, else that in `PATH`. */
  program?: string;
  /** How long the start may take. Default: 60 s. */
  timeoutMs?: number;
}

/** A node of a {@link DevCluster}. */
export interface DevNode {
  readonly endpoint: string;
  /** For tests that kill or freeze it. */
  readonly pid: number;
}

/**
 * A cluster of `quorusd dev` on free ports, whose data is deleted at the end. It ignores the `QUORUS_...` variables of
 * this process, and so do its clients and workers: a test never reaches another cluster.
 *
 * @example
 * const cluster = await DevCluster.start();
 * after(() => cluster.stop());
 * await cluster.worker({ tasks: [charge] });
 * const client = cluster.client();
 */
export class DevCluster implements AsyncDisposable {
  readonly nodes: readonly DevNode[];
  readonly #stopNodes: () => Promise<void>;
  readonly #clients: Client[] = [];
  readonly #workers: Worker[] = [];

  private constructor(nodes: readonly DevNode[], stopNodes: () => Promise<void>) {
    this.nodes = nodes;
    this.#stopNodes = stopNodes;
  }

  /** Resolves when the cluster is ready. */
  static async start(options: DevClusterOptions = {}): Promise<DevCluster> {
    const { QUORUS_PROGRAMS: folder } = process.env;
    const { nodes = 1, shards = 2, flags = [], timeoutMs = 60_000 } = options;
    const { program = folder ? join(folder, "quorusd") : "quorusd" } = options;
    const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("QUORUS_"));
    const env = { ...Object.fromEntries(inherited), QUORUS_SHARDS: String(shards), ...options.env };
    const args = ["dev", "--nodes", String(nodes), "--port", "0", "--http-port", "0", "--quiet", "--", ...flags];
    const child = spawn(program, args, { env, stdio: ["ignore", "pipe", "pipe"] });
    const closed = new Promise((resolve) => child.once("close", resolve));
    const terminate = () => void child.kill();
    process.once("exit", terminate);
    const stopNodes = async () => {
      process.off("exit", terminate);
      terminate();
      await closed;
    };
    try {
      return new DevCluster(await ready(child, timeoutMs), stopNodes);
    } catch (error) {
      await stopNodes();
      throw error;
    }
  }

  get endpoints(): string[] {
    return this.nodes.map(({ endpoint }) => endpoint);
  }

  /** Returns a client of this cluster. {@link stop} closes it. */
  client(options: ClientOptions = {}): Client {
    const client = new Client({ endpoints: this.endpoints, env: {}, ...options });
    this.#clients.push(client);
    return client;
  }

  /** Starts a worker of this cluster, which logs only warnings. {@link stop} stops it. */
  async worker(options: WorkerOptions): Promise<Worker> {
    const logger = { ...defaultLogger, info: () => {} };
    const worker = new Worker({ endpoints: this.endpoints, env: {}, shutdownGraceMs: 0, logger, ...options });
    this.#workers.push(worker);
    await worker.start();
    return worker;
  }

  async stop(): Promise<void> {
    await Promise.allSettled(this.#workers.map((worker) => worker.stop()));
    for (const client of this.#clients) client.close();
    await this.#stopNodes();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

/** Reads the table of nodes that `quorusd dev` prints when they are ready. */
function ready(child: ChildProcess, timeoutMs: number): Promise<DevNode[]> {
  return new Promise((resolve, reject) => {
    let [stdout, stderr] = ["", ""];
    const fail = (why: string) => {
      clearTimeout(timer);
      reject(new QuorusError(`${child.spawnfile} dev ${why}\n${stderr}`.trim()));
    };
    const timer = setTimeout(() => fail(`was not ready within ${timeoutMs} ms`), timeoutMs);
    child.on("error", ({ message }) =>
      fail(`can't be started (${message}): put quorusd into PATH, or set QUORUS_PROGRAMS`),
    );
    child.on("close", () => fail("ended before it was ready"));
    child.stderr?.setEncoding("utf8").on("data", (chunk: string) => (stderr += chunk));
    child.stdout?.setEncoding("utf8").on("data", (chunk: string) => {
      stdout += chunk;
      if (!stdout.includes("QUORUS_ENDPOINTS=")) return;
      clearTimeout(timer);
      const rows = stdout.matchAll(/^ +\d+ +(\S+:\d+) +\S+ +(\d+) /gm);
      resolve([...rows].map(([, address, pid]) => ({ endpoint: `http://${address}`, pid: Number(pid) })));
    });
  });
}
