import { isIP } from "node:net";
import { type DescMessage, type DescMethod, fromBinary, type MessageShape } from "@bufbuild/protobuf";
import {
  type ChannelOptions,
  type ClientDuplexStream,
  Client as GrpcClient,
  Metadata,
  status as Status,
  type StatusObject,
} from "@grpc/grpc-js";
import { ApiError, ConfigurationError } from "../errors.js";
import { asBuffer } from "../payload.js";
import { currentKey, type Settings } from "./settings.js";
import { reach } from "./sockets.js";
import { errorOf, Fields, TransportError } from "./status.js";

export const MESSAGE_BYTES_MAX = 8 * 1024 * 1024;
const CLUSTER_METADATA = "quorus-cluster";
const HEALTH_CHECK = "/grpc.health.v1.Health/Check";
const HEALTH_SERVING = 1;

const CHANNEL_OPTIONS: ChannelOptions = {
  // Only pings show that a node is frozen. Both times together are far below a lease.
  "grpc.keepalive_time_ms": 3000,
  "grpc.keepalive_timeout_ms": 3000,
  "grpc.max_receive_message_length": -1,
  "grpc-node.flow_control_window": MESSAGE_BYTES_MAX,
  "grpc.use_local_subchannel_pool": 1,
  "grpc.service_config_disable_resolution": 1,
  "grpc.enable_retries": 0,
  "grpc.enable_channelz": 0,
  "grpc.enable_http_proxy": 0,
};

/** What all endpoints of a client or a worker share. */
export interface Shared {
  readonly settings: Settings;
  /** From the first answer. Requests carry it, so that a node of another cluster refuses them. */
  clusterId?: string;
}

/** The answer to a health check. */
export interface Health {
  /** False if the node has no majority, or is about to stop. */
  readonly serves: boolean;
  readonly clusterId: string | undefined;
}

/** A call with a stream of answers. */
export interface Stream<Response> {
  readonly call: ClientDuplexStream<Uint8Array, Response>;
  /** Why the call ended. An end without an error counts as a lost connection. */
  readonly ended: Promise<ApiError>;
}

/** The address of a node, and the connection to it. That opens when it is needed. */
export class Endpoint {
  readonly address: string;
  readonly #shared: Shared;
  readonly #host: string;
  #client: Promise<GrpcClient> | undefined;

  constructor(address: string, shared: Shared) {
    this.address = address;
    this.#shared = shared;
    this.#host = new URL(address).hostname.replace(/^\[|\]$/g, "");
  }

  async unary<O extends DescMessage>(
    method: DescMethod & { output: O },
    request: Uint8Array,
    timeoutMs: number,
    signal?: AbortSignal,
    nameOfTry?: string,
  ): Promise<MessageShape<O>> {
    const metadata = this.#metadata(this.#key());
    // With it, the cluster refuses a try that arrives after a later one.
    if (nameOfTry) metadata.set("quorus-try", nameOfTry);
    const answer = await this.#request(pathOf(method), request, metadata, timeoutMs, signal);
    this.#shared.clusterId ??= answer.clusterId;
    if (answer.error) throw answer.error;
    return fromBinary(method.output, answer.response);
  }

  async stream<O extends DescMessage>(method: DescMethod & { output: O }): Promise<Stream<MessageShape<O>>> {
    const key = this.#key();
    const connection = this.#connect();
    const call = (await connection).makeBidiStreamRequest(
      pathOf(method),
      asBuffer,
      (bytes) => fromBinary<O>(method.output, bytes),
      this.#metadata(key),
    );
    call.on("metadata", (metadata) => (this.#shared.clusterId ??= clusterIdOf(metadata)));
    // The status has the same error.
    call.on("error", () => {});
    const ended = new Promise<StatusObject>((resolve) => call.on("status", resolve)).then((status) => {
      if (status.code === Status.OK) return new TransportError(`${this.address} closed the stream`);
      if (status.code === Status.UNAUTHENTICATED && this.#keyHasChanged(key)) {
        return new TransportError("the key of the stream has ended, and there is a new one");
      }
      return this.#errorOf(status, connection);
    });
    return { call, ended };
  }

  /** Returns `undefined` if the node can't be reached. With `anyCluster`, a node of another cluster answers, too. */
  async health(timeoutMs: number, signal?: AbortSignal, anyCluster = false): Promise<Health | undefined> {
    try {
      const metadata = anyCluster ? new Metadata() : this.#metadata(undefined);
      const { error, response, clusterId } = await this.#request(
        HEALTH_CHECK,
        Buffer.of(),
        metadata,
        timeoutMs,
        signal,
      );
      if (error instanceof TransportError) return undefined;
      const serves = error ? error.code === "UNIMPLEMENTED" : new Fields(response).integer(1) === HEALTH_SERVING;
      return { serves, clusterId };
    } catch {
      return undefined;
    }
  }

  /** Closes the connection. Calls that were sent go on, and the next call opens another connection. */
  close(): void {
    this.#client?.then(
      (client) => setImmediate(() => client.close()),
      () => {},
    );
    this.#client = undefined;
  }

  async #request(path: string, request: Uint8Array, metadata: Metadata, timeoutMs: number, signal?: AbortSignal) {
    const connection = this.#connect();
    const client = await (signal ? unlessAborted(connection, signal) : connection);
    signal?.throwIfAborted();
    return new Promise<{ response: Uint8Array; error?: ApiError; clusterId?: string }>((resolve) => {
      let clusterId: string | undefined;
      const cancel = () => call.cancel();
      const options = { deadline: Date.now() + timeoutMs };
      const call = client.makeUnaryRequest(path, asBuffer, asBuffer, request, metadata, options, (status, response) => {
        signal?.removeEventListener("abort", cancel);
        resolve({
          response: response ?? Buffer.of(),
          error: status ? this.#errorOf(status, connection) : undefined,
          clusterId: clusterId ?? (status ? clusterIdOf(status.metadata) : undefined),
        });
      });
      call.on("metadata", (answered) => (clusterId = clusterIdOf(answered)));
      signal?.addEventListener("abort", cancel);
    });
  }

  #errorOf(status: StatusObject, connection: Promise<GrpcClient>): ApiError {
    const error = errorOf(status, this.address);
    // A channel that has failed refuses calls until its own backoff is over. A new one tries at once.
    const hasFailed = error instanceof TransportError && status.code !== Status.CANCELLED;
    if (hasFailed && this.#client === connection) this.close();
    return error;
  }

  #connect(): Promise<GrpcClient> {
    if (this.#client) return this.#client;
    const opening = this.#open();
    opening.catch(() => {
      if (this.#client === opening) this.#client = undefined;
    });
    return (this.#client = opening);
  }

  async #open(): Promise<GrpcClient> {
    const authority = this.address.replace(/^\w+:\/\//, "");
    const port = Number(authority.slice(authority.lastIndexOf(":") + 1));
    const credentials = await reach(this.#host, port, this.#isEncrypted() ? this.#shared.settings.tls : undefined);
    return new GrpcClient(`dns:${authority}`, credentials, CHANNEL_OPTIONS);
  }

  #metadata(key: string | undefined): Metadata {
    const metadata = new Metadata();
    metadata.set("max_message_bytes", String(MESSAGE_BYTES_MAX));
    if (this.#shared.clusterId) metadata.set(CLUSTER_METADATA, this.#shared.clusterId);
    if (key) metadata.set("authorization", `Bearer ${key}`);
    return metadata;
  }

  #key(): string | undefined {
    const key = currentKey(this.#shared.settings);
    if (key && !this.#isEncrypted() && !isLoopback(this.#host)) {
      throw new ConfigurationError(
        `the key is not sent to ${this.address}, because others could read it on the way. ` +
          "Name the endpoint with https://; only connections to this machine may lack encryption",
      );
    }
    return key;
  }

  #keyHasChanged(used: string | undefined): boolean {
    try {
      return this.#key() !== used;
    } catch {
      return false;
    }
  }

  #isEncrypted(): boolean {
    return this.address.startsWith("https:");
  }
}

function unlessAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    signal.addEventListener("abort", abort);
    promise.then(resolve, reject).finally(() => signal.removeEventListener("abort", abort));
  });
}

function pathOf(method: DescMethod): string {
  return `/${method.parent.typeName}/${method.name}`;
}

function clusterIdOf(metadata: Metadata): string | undefined {
  return metadata.get(CLUSTER_METADATA)[0]?.toString();
}

function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || (isIP(host) === 4 && host.startsWith("127."));
}
