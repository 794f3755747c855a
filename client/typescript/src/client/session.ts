import type { DescMessage, DescMethod, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { call, type Limits } from "../connection/call.js";
import type { Nodes } from "../connection/nodes.js";
import type { Encryption } from "../encryption.js";
import { ApiError, EncryptionError } from "../errors.js";
import type { Payload } from "../gen/quorus/v1/common_pb.js";
import { RunService } from "../gen/quorus/v1/run_pb.js";
import { asBuffer, decode, type Encoded, encode, fromPayload, toPayload } from "../payload.js";
import { type View, view } from "./views.js";

/** The encoding of a payload that stands for a large one. */
const REFERENCE = "quorus-reference";

/** Options that all calls take. */
export interface CallOptions {
  /** Ends the call, which then rejects with the reason of the signal. The call may have taken effect all the same. */
  signal?: AbortSignal;
  /** Replaces the `timeoutMs` of the client. */
  timeoutMs?: number;
}

/** What a client and its handles of runs share: the calls, and the conversion of values. */
export class Session {
  constructor(
    readonly nodes: Nodes,
    readonly namespace: string,
    readonly timeoutMs: number,
    readonly encryption: Encryption | undefined,
    readonly principal: { subject: string; roles?: string[] } | undefined,
  ) {}

  limits({ signal, timeoutMs = this.timeoutMs }: CallOptions): Limits {
    return { signal, timeoutMs };
  }

  /** Only for calls that are safe to repeat. */
  call<I extends DescMessage, O extends DescMessage>(
    method: DescMethod & { input: I; output: O },
    request: MessageInitShape<I>,
    options: CallOptions,
  ): Promise<MessageShape<O>> {
    return call<I, O>(this.nodes, method, request, this.limits(options));
  }

  /** The id makes a repetition of the request the same request, also if the value is encrypted. */
  payload(value: unknown, requestId: string): Payload | undefined {
    if (value === undefined) return undefined;
    const encoded = encode(value);
    return toPayload(this.encryption?.encrypt(encoded, Buffer.from(requestId)) ?? encoded);
  }

  /** Returns the value of a payload, and fetches it if it is a reference. */
  async value(payload: Payload, options: CallOptions): Promise<unknown> {
    const encoded = await this.fetch(payload, options);
    return decode(this.encryption?.decrypt(encoded) ?? encoded);
  }

  /** Values that can't be decrypted stay encrypted. Those that the run has dropped meanwhile are left out. */
  view<D extends DescMessage>(
    schema: D,
    message: MessageShape<D>,
    options: CallOptions,
  ): Promise<View<MessageShape<D>>> {
    return view(schema, message, async (payload) => {
      let encoded: Encoded | undefined;
      try {
        encoded = await this.fetch(payload, options);
        return decode(this.encryption?.decrypt(encoded) ?? encoded);
      } catch (error) {
        if (error instanceof EncryptionError && encoded !== undefined) return decode(encoded);
        if (error instanceof ApiError && error.reason === "PAYLOAD_NOT_FOUND") return undefined;
        throw error;
      }
    });
  }

  /** Returns a payload as it is stored. */
  async fetch(payload: Payload, options: CallOptions): Promise<Encoded> {
    if (payload.encoding !== REFERENCE) return fromPayload(payload);
    const parts: Payload[] = [];
    for (let reference = asBuffer(payload.data).toString(); reference !== "";) {
      const answer = await this.call(RunService.method.getPayload, { reference }, options);
      if (answer.payload) parts.push(answer.payload);
      reference = answer.nextReference;
    }
    return fromPayload({ data: Buffer.concat(parts.map((part) => part.data)), encoding: parts[0]?.encoding ?? "" });
  }
}
