// Turns the status of a gRPC call into an error, and decides whether the call may be repeated.

import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { status as Status, type StatusObject } from "@grpc/grpc-js";
import { ApiError, type ApiErrorOptions, type Code, type Violation } from "../errors.js";
import { asBuffer } from "../payload.js";

/** No node answered: the status comes from the connection. */
export class TransportError extends ApiError {
  /** False if the request certainly reached no node. */
  readonly maybeSent: boolean;

  constructor(message: string, { reason = "", maybeSent = true } = {}) {
    super("UNAVAILABLE", message, { reason });
    this.maybeSent = maybeSent;
  }
}

export function notTrusted(address: string, why: string): TransportError {
  const message = `the certificate of ${address} is not trusted: ${why}`;
  return new TransportError(message, { reason: "NOT_TRUSTED", maybeSent: false });
}

/** True if this address gives the same error until a person changes something. */
export function isLasting(error: ApiError): boolean {
  return error.reason === "NOT_TRUSTED" || error.reason === "NOT_GRPC";
}

/** The delay after which a busy node wants to be asked again. */
export function busyDelay(error: ApiError): number | undefined {
  return error.code === "RESOURCE_EXHAUSTED" ? error.retryAfterMs : undefined;
}

export const PROXY_ANSWERED = "a proxy has answered with HTTP";

const TRANSPORT_CODES = new Set([Status.UNAVAILABLE, Status.CANCELLED, Status.INTERNAL, Status.DEADLINE_EXCEEDED]);

export function errorOf({ code, details, metadata }: StatusObject, address: string): ApiError {
  const [encoded] = metadata.get("grpc-status-details-bin");
  if (encoded instanceof Uint8Array) return new ApiError(Status[code] as Code, details, decodeDetails(encoded));

  // grpc-js tells the causes below only in its messages.
  const [, ofProxy] = /^Received HTTP status code (408|413|429|5\d\d)/.exec(details) ?? [];
  if (ofProxy === "413") {
    const message = "a proxy has refused the request as too large (HTTP 413); raise its limit";
    return new ApiError("INVALID_ARGUMENT", `${message}, in nginx \`client_max_body_size\``, {
      reason: "PAYLOAD_TOO_LARGE",
    });
  }
  if (ofProxy) return new TransportError(`${address}: ${PROXY_ANSWERED} ${ofProxy}`);
  if (details.startsWith("Received HTTP status code 4")) {
    const message = `${address} does not speak gRPC: it is the HTTP port of a node, or no node at all (${details})`;
    return new TransportError(message, { reason: "NOT_GRPC", maybeSent: false });
  }
  const [, cause] =
    /^No connection established\. Last error: (?:Error: )?(.*?)\.?(?: Resolution note:.*)?$/s.exec(details) ?? [];
  if (cause !== undefined) {
    if (/certificate/i.test(cause) && !/alert/i.test(cause)) return notTrusted(address, cause);
    return new TransportError(`${address}: ${cause.trim()}`, { maybeSent: false });
  }
  if (TRANSPORT_CODES.has(code)) return new TransportError(`${address}: ${details}`);
  return new ApiError(Status[code] as Code, details);
}

/** Reads the three messages of `google.rpc` that nodes send. */
function decodeDetails(status: Uint8Array): ApiErrorOptions {
  const options: ApiErrorOptions = {};
  for (const any of new Fields(status).messages(3)) {
    const [detail] = any.messages(2);
    if (!detail) continue;
    switch (any.text(1).split("/").at(-1)) {
      case "google.rpc.ErrorInfo":
        options.reason = detail.text(1);
        options.metadata = Object.fromEntries(detail.messages(3).map((entry) => [entry.text(1), entry.text(2)]));
        break;
      case "google.rpc.BadRequest":
        options.violations = detail
          .messages(1)
          .map((one): Violation => ({ field: one.text(1), description: one.text(2), reason: one.text(3) }));
        break;
      case "google.rpc.RetryInfo":
        for (const delay of detail.messages(1)) options.retryAfterMs = delay.integer(1) * 1000 + delay.integer(2) / 1e6;
        break;
    }
  }
  return options;
}

/** The fields of a protobuf message that has no generated code here, by number. */
export class Fields {
  readonly #bytes: [number, Uint8Array][] = [];
  readonly #integers = new Map<number, number>();

  constructor(message: Uint8Array) {
    const reader = new BinaryReader(message);
    while (reader.pos < reader.len) {
      const [field, type] = reader.tag();
      if (type === WireType.LengthDelimited) this.#bytes.push([field, reader.bytes()]);
      else if (type === WireType.Varint) this.#integers.set(field, Number(reader.int64()));
      else reader.skip(type);
    }
  }

  integer(field: number): number {
    return this.#integers.get(field) ?? 0;
  }

  text(field: number): string {
    const bytes = this.#bytes.findLast(([found]) => found === field)?.[1];
    return bytes ? asBuffer(bytes).toString() : "";
  }

  messages(field: number): Fields[] {
    return this.#bytes.filter(([found]) => found === field).map(([, bytes]) => new Fields(bytes));
  }
}
