import { setTimeout as sleep } from "node:timers/promises";
import { create, toBinary } from "@bufbuild/protobuf";
import type { Endpoint, Stream } from "../../connection/endpoint.js";
import type { Nodes } from "../../connection/nodes.js";
import { Rotation } from "../../connection/rotation.js";
import { TransportError } from "../../connection/status.js";
import { WorkerService, WorkRequestSchema, type WorkResponse } from "../../gen/quorus/v1/worker_pb.js";
import type { Request } from "./wire.js";

/** The time for a node to accept a stream and answer `register`. */
const OPEN_MS = 5000;
/** The time limit for the health check of each node, when the worker looks for the next one. */
const ANSWER_MS = 2000;
/** A stream that breaks sooner counts as never opened. Otherwise a node that closes each one would get no rest. */
const SETTLED_MS = 2000;
/** The time for the node to see the end of the stream. */
const CLOSE_MS = 1000;
/** How often a worker with a region checks whether there is a nearer node. */
const APPROACH_EVERY_MS = 3000;
/** A node is silent after this many looks without a message. There are two in each interval of its signs of life. */
const LOOKS = 6;
const DOUBLINGS_MAX = 5;

export interface LinkEvents {
  /** Returns the first message of a new stream. */
  register(): Request;
  message(message: WorkResponse["message"], node: Endpoint): void;
  /** The stream has ended, or could not be opened. There is no error if the worker has left the node itself. */
  closed(error: unknown): void;
}

/** Keeps one stream to one node at a time, and goes to the next node when it breaks. It never gives up. */
export class Link {
  readonly #nodes: Nodes;
  readonly #events: LinkEvents;
  readonly #rotation = new Rotation();
  #node: Endpoint;
  #stream: Stream<WorkResponse> | undefined;
  /** Set while a node has accepted the stream. */
  #registeredAt: number | undefined;
  /** The stream that ends when the next node is found. */
  #leaving: Stream<WorkResponse> | undefined;
  #timer: NodeJS.Timeout | undefined;
  #isClosed = false;
  #heardAt = 0;
  #emptyLooks = 0;
  /** How many streams in a row fell silent soon. */
  #silentStreams = 0;

  constructor(nodes: Nodes, events: LinkEvents) {
    this.#nodes = nodes;
    this.#events = events;
    this.#node = nodes.preferred;
  }

  open(): void {
    // Workers that start together spread over all nodes.
    const nearest = this.#nodes.all.filter((node) => this.#nodes.isNearest(node));
    this.#node = nearest[Math.floor(Math.random() * nearest.length)]!;
    void this.#connect();
    setInterval(() => void this.#approach(), APPROACH_EVERY_MS).unref();
  }

  /** Without a stream, the message is dropped: all that matters is sent again on the next one. */
  send(message: Request): void {
    if (this.#registeredAt !== undefined) this.#stream?.call.write(serialize(message));
  }

  /** Closes the stream, and goes to the next node. */
  leave(error?: unknown, next?: Endpoint): void {
    if (this.#isClosed) return;
    if (this.#registeredAt !== undefined && performance.now() - this.#registeredAt >= SETTLED_MS)
      this.#rotation.reset();
    this.#stream?.call.cancel();
    this.#stream = this.#registeredAt = undefined;
    this.#node.close();
    this.#nodes.noteFailure();
    const [following, pause] = this.#rotation.next(this.#nodes.all, this.#node);
    this.#node = next ?? following;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => void this.#connect(), pause);
    this.#events.closed(error);
  }

  /**
   * Goes to the next node that answers. The stream stays until that node is found: perhaps only one shard has no leader,
   * and the leases of the others are still renewed here. If none answers, the next stream goes to the current address,
   * which may be that of a proxy.
   */
  async moveOn(): Promise<void> {
    const [stream, nodes, current] = [this.#stream, this.#nodes.all, this.#node];
    if (!stream || stream === this.#leaving) return;
    this.#leaving = stream;
    const at = nodes.indexOf(current);
    for (const node of [...nodes.slice(at + 1), ...nodes.slice(0, Math.max(at, 0))]) {
      const health = await node.health(ANSWER_MS, this.#nodes.closed);
      if (this.#stream !== stream) return;
      if (health) return this.leave(undefined, node);
    }
    this.leave(undefined, current);
  }

  async close(): Promise<void> {
    const stream = this.#registeredAt === undefined ? undefined : this.#stream;
    this.#isClosed = true;
    this.#stream = this.#registeredAt = undefined;
    clearTimeout(this.#timer);
    if (!stream) return;
    stream.call.end();
    await Promise.race([stream.ended, sleep(CLOSE_MS)]);
  }

  async #connect(): Promise<void> {
    const node = this.#node;
    let stream: Stream<WorkResponse>;
    try {
      stream = await node.stream(WorkerService.method.work);
    } catch (error) {
      return this.leave(error);
    }
    if (this.#isClosed) return stream.call.cancel();
    this.#stream = stream;
    this.#timer = setTimeout(() => this.leave(new TransportError(`${node.address} does not answer`)), OPEN_MS);
    stream.call.write(serialize(this.#events.register()));
    stream.call.on("data", ({ message }: WorkResponse) => {
      if (this.#stream !== stream) return;
      const isFirst = this.#registeredAt === undefined;
      if (isFirst !== (message.case === "registered")) return;
      this.#heardAt = performance.now();
      this.#emptyLooks = 0;
      if (message.case === "registered") {
        clearTimeout(this.#timer);
        this.#registeredAt = this.#heardAt;
        const lookMs = Number(message.value.aliveIntervalMs) / 2;
        if (lookMs > 0) this.#timer = setInterval(() => this.#look(), lookMs);
      }
      this.#events.message(message, node);
    });
    const error = await stream.ended;
    if (this.#stream === stream) this.leave(error);
  }

  /** Looks are counted, not time. So a worker that was blocked itself reads its stream before it blames the node. */
  #look(): void {
    const isYoung = this.#heardAt - (this.#registeredAt ?? 0) < SETTLED_MS;
    if (!isYoung) this.#silentStreams = 0;
    if (++this.#emptyLooks <= LOOKS << Math.min(this.#silentStreams, DOUBLINGS_MAX)) return;
    // One large task on a slow link looks like this, too. So each young stream that ends here doubles the patience.
    if (isYoung) this.#silentStreams++;
    this.leave(new TransportError(`${this.#node.address} has sent no sign of life`));
  }

  async #approach(): Promise<void> {
    await this.#nodes.learnIfDue();
    const isFar = this.#registeredAt !== undefined && !this.#nodes.isNearest(this.#node);
    if (isFar) this.leave(undefined, this.#nodes.all[0]);
  }
}

function serialize(message: Request): Uint8Array {
  return toBinary(WorkRequestSchema, create(WorkRequestSchema, { message }));
}
