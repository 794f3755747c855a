import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { ApiError } from "../errors.js";
import { ClusterService, type ListedNode, NodeState } from "../gen/quorus/v1/cluster_pb.js";
import { Budget } from "./budget.js";
import { Endpoint, type Shared } from "./endpoint.js";
import { parseEndpoint, type Settings } from "./settings.js";

/** The delay between asking two nodes. Longer than an answer takes within one continent. */
const HEAD_START_MS = 100;
/** The time limit of health checks and of the list of nodes. */
const ANSWER_MS = 2000;
/** After the first answer about the cluster, the other endpoints have this long. It is what a silent one costs. */
const OTHERS_MS = 200;
const LEARN_EVERY_MS = 30_000;
const LEARN_AFTER_FAILURE_MS = 3000;

/**
 * The nodes that a client or a worker can ask, in the order of preference: those of its region that serve, the
 * configured endpoints, and the other nodes. Without a region, there are only the configured endpoints.
 */
export class Nodes {
  readonly budget = new Budget();
  readonly #comparisons = new Map<Endpoint, Promise<Endpoint | undefined>>();
  readonly #answeredAt = new WeakMap<Endpoint, number>();
  readonly #shared: Shared;
  readonly #configured: readonly Endpoint[];
  readonly #closing = new AbortController();
  #all: readonly Endpoint[];
  #near: readonly Endpoint[] = [];
  #preferred: Endpoint;
  #prepared: Promise<void> | undefined;
  #learnedAt = -Infinity;
  #hasFailed = false;

  constructor(settings: Settings) {
    this.#shared = { settings };
    this.#all = this.#configured = settings.endpoints.map((address) => new Endpoint(address, this.#shared));
    this.#preferred = this.#all[0]!;
    setMaxListeners(0, this.#closing.signal);
  }

  get all(): readonly Endpoint[] {
    return this.#all;
  }

  /** The node to ask first: the one that answered last, unless nearer ones are known. */
  get preferred(): Endpoint {
    return this.isNearest(this.#preferred) ? this.#preferred : this.#all[0]!;
  }

  /** Aborted by {@link close}. */
  get closed(): AbortSignal {
    return this.#closing.signal;
  }

  isNearest(node: Endpoint): boolean {
    return (this.#near.length > 0 ? this.#near : this.#all).includes(node);
  }

  noteAnswer(node: Endpoint): void {
    this.#preferred = node;
    this.#answeredAt.set(node, performance.now());
  }

  noteFailure(): void {
    this.#hasFailed = true;
  }

  /** Must come before each call. The first time, it checks the endpoints and chooses a node that serves. */
  async prepare(): Promise<void> {
    this.#prepared ??= this.#prepare().catch((error: unknown) => {
      this.#prepared = undefined;
      throw error;
    });
    await this.#prepared;
    void this.learnIfDue();
  }

  /** Learns the nodes of the region from the cluster, if it is time. */
  async learnIfDue(): Promise<void> {
    const { region } = this.#shared.settings;
    const pause = this.#hasFailed ? LEARN_AFTER_FAILURE_MS : LEARN_EVERY_MS;
    if (!region || performance.now() - this.#learnedAt < pause) return;
    this.#learnedAt = performance.now();
    this.#hasFailed = false;
    const listed = await this.#first(this.#all, HEAD_START_MS, async (node, signal) => {
      const { nodes } = await node.unary(ClusterService.method.listNodes, Buffer.of(), ANSWER_MS, signal);
      return nodes.length > 0 ? nodes : undefined;
    });
    if (listed) await this.#arrange(listed, region);
  }

  /**
   * Returns another node that serves, if `silent` does not say within `waitMs` that it does. A frozen node accepts
   * connections and requests, so only this comparison shows it. Calls that wait at the same time share one.
   */
  otherThan(silent: Endpoint, waitMs: number): Promise<Endpoint | undefined> {
    const comparison =
      this.#comparisons.get(silent) ?? this.#compare(silent, waitMs).finally(() => this.#comparisons.delete(silent));
    this.#comparisons.set(silent, comparison);
    return comparison;
  }

  async #compare(silent: Endpoint, waitMs: number): Promise<Endpoint | undefined> {
    const began = performance.now();
    const order = [silent, ...this.#all.filter((node) => node !== silent)];
    const first = await this.#first(order, waitMs, async (node, signal) => {
      const health = await node.health(waitMs + ANSWER_MS, signal);
      return health?.serves ? node : undefined;
    });
    // A node that answers other calls is only busy, and any other one would forward the call to it.
    return first === silent || (this.#answeredAt.get(silent) ?? began) > began ? undefined : first;
  }

  close(reason?: Error): void {
    this.#closing.abort(reason);
    for (const node of this.#all) node.close();
  }

  async #prepare(): Promise<void> {
    if (this.#configured.length > 1) await this.#checkEndpoints();
    await this.learnIfDue();
  }

  /** A node that was started on an empty folder has a cluster of its own. Work that is sent there would be lost. */
  async #checkEndpoints(): Promise<void> {
    const late = new AbortController();
    setMaxListeners(0, late.signal);
    let timer: NodeJS.Timeout | undefined;
    const answers = await Promise.all(
      this.#configured.map(async (node) => {
        const health = await node.health(ANSWER_MS, late.signal, true);
        if (health) timer ??= setTimeout(() => late.abort(), OTHERS_MS);
        return { node, ...health };
      }),
    );
    clearTimeout(timer);
    const named = answers.filter(({ clusterId }) => clusterId);
    if (new Set(named.map(({ clusterId }) => clusterId)).size > 1) {
      const which = named.map(({ node, clusterId }) => `${node.address} to cluster ${clusterId}`).join("; ");
      const message =
        `the endpoints belong to different clusters, so nothing was sent: ${which}. Correct the endpoints. ` +
        "If a node was started on an empty data folder without --join, it has made a cluster of its own: stop it";
      throw new ApiError("FAILED_PRECONDITION", message, { reason: "TWO_CLUSTERS" });
    }
    this.#shared.clusterId ??= named[0]?.clusterId;
    this.#preferred = answers.find(({ serves }) => serves)?.node ?? this.#preferred;
  }

  async #arrange(listed: readonly ListedNode[], region: string): Promise<void> {
    const before = this.#all;
    const checks = listed.map(async ({ address, answers, state, labels }) => {
      const node = this.#endpointAt(address);
      const mayServe = answers && state !== NodeState.DRAINED && state !== NodeState.REMOVING;
      const isOwn = mayServe && labels.region === region;
      return { node, isNear: isOwn && (await node?.health(ANSWER_MS, this.closed))?.serves };
    });
    const found = await Promise.all(checks);
    const near = found.flatMap(({ node, isNear }) => (node && isNear ? [node] : []));
    // The clients of a region spread over its nodes.
    near.push(...near.splice(0, Math.floor(Math.random() * near.length)));
    this.#near = near;
    this.#all = [...new Set([...near, ...this.#configured, ...found.flatMap(({ node }) => node ?? [])])];
    for (const node of before) if (!this.#all.includes(node)) node.close();
  }

  /** Nodes tell addresses without a scheme. A known node keeps its connection. */
  #endpointAt(text: string): Endpoint | undefined {
    try {
      const address = parseEndpoint(text, this.#configured[0]!.address.split(":")[0]);
      return this.#all.find((node) => node.address === address) ?? new Endpoint(address, this.#shared);
    } catch {
      return undefined;
    }
  }

  /** Asks one node shortly after the other, the second one after `headStartMs`. Returns the first result. */
  async #first<T>(
    order: readonly Endpoint[],
    headStartMs: number,
    ask: (node: Endpoint, signal: AbortSignal) => Promise<T | undefined>,
  ): Promise<T | undefined> {
    const done = new AbortController();
    const { signal } = done;
    setMaxListeners(0, signal);
    const asked = order.map(async (node, place) => {
      if (place > 0) await sleep(headStartMs + (place - 1) * HEAD_START_MS, undefined, { signal });
      this.closed.throwIfAborted();
      return (await ask(node, signal)) ?? Promise.reject(new Error("no result"));
    });
    const result = await Promise.any(asked).catch(() => undefined);
    done.abort();
    return result;
  }
}
