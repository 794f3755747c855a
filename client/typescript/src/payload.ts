import type { Payload } from "./gen/quorus/v1/common_pb.js";
import { parseJson, stringifyJson } from "./json.js";

export const PAYLOAD_BYTES_MAX = 2 * 1024 * 1024;

/** A value that is not JSON. Quorus passes it on unchanged, and expressions can't read it. */
export class RawValue {
  constructor(
    readonly data: Uint8Array,
    /** Tells readers what the bytes are, for example `avro`. */
    readonly encoding: string,
  ) {}
}

/** A value on its way: a JSON text, or bytes. Both can be posted to another thread. */
export type Encoded = string | RawValue;

export function encode(value: unknown): Encoded {
  return value instanceof RawValue ? fromPayload(value) : stringifyJson(value);
}

export function decode(encoded: Encoded): unknown {
  // A RawValue from another thread has lost its prototype.
  return typeof encoded === "string" ? parseJson(encoded) : new RawValue(encoded.data, encoded.encoding);
}

export function byteLength(encoded: Encoded): number {
  return typeof encoded === "string" ? Buffer.byteLength(encoded) : encoded.data.length;
}

export function fromPayload({ data, encoding }: RawValue): Encoded {
  if (encoding !== "" && encoding !== "json") return new RawValue(new Uint8Array(data), encoding);
  return data.length === 0 ? "null" : asBuffer(data).toString();
}

export function toPayload(encoded: Encoded): Payload {
  const { data, encoding } = typeof encoded === "string" ? { data: Buffer.from(encoded), encoding: "json" } : encoded;
  return { $typeName: "quorus.v1.Payload", data, encoding };
}

/** A view of the same bytes. */
export function asBuffer(data: Uint8Array): Buffer {
  return Buffer.from(data.buffer, data.byteOffset, data.length);
}
