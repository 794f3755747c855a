// What the two threads of a worker tell each other. The main thread executes tasks. The lease thread has the stream to a
// node, so leases are renewed also while a task blocks the main thread.

import type { MessagePort } from "node:worker_threads";
import type { Settings } from "../connection/settings.js";
import type { Append, Entry, Failed, Flags, Suspension } from "../durable/entry.js";
import type { ApiErrorOptions, Code } from "../errors.js";
import type { Task } from "../gen/quorus/v1/worker_pb.js";
import type { Logger } from "../logger.js";
import type { Encoded } from "../payload.js";
import type { Cancellation } from "./errors.js";

/** The bytes of a lease in Latin-1, so that they can be the key of a map. */
export type Lease = string;

export type Usage = Record<string, number>;

export interface ThreadData {
  readonly port: MessagePort;
  /** The memory of an `Awake`. */
  readonly awake: SharedArrayBuffer;
  readonly settings: Settings;
  readonly name: string | undefined;
  readonly queues: string[];
  readonly concurrency: number;
  readonly labels: Record<string, string>;
  readonly taskTypes: string[];
  readonly shutdownGraceMs: number;
}

export interface Assignment extends Omit<Task, "$typeName" | "lease" | "input" | "checkpoint" | "journal" | "undo"> {
  readonly lease: Lease;
  readonly input: Encoded;
  readonly checkpoint: Encoded | undefined;
  readonly journal: readonly Entry[];
  readonly undo: readonly Entry[];
}

/** An append to the journal travels like a checkpoint. */
export type Stored = Encoded | Append;

export type Outcome =
  | { readonly kind: "succeeded"; readonly output: Encoded }
  /** `isMistake` if a repairable function would be blocked. */
  | { readonly kind: "failed"; readonly failure: Failed; readonly isMistake?: boolean }
  | { readonly kind: "blocked"; readonly failure: Failed }
  | { readonly kind: "continued"; readonly input: Encoded; readonly flags: Flags }
  | { readonly kind: "cancelled"; readonly nothingDone: boolean }
  | ({ readonly kind: "suspended" } & Suspension)
  | { readonly kind: "released"; readonly checkpoint?: Encoded | undefined };

/** From the main thread to the lease thread. */
export type Report =
  | { readonly kind: "ended"; readonly lease: Lease; readonly outcome: Outcome; readonly usage: Usage | undefined }
  | { readonly kind: "checkpoint"; readonly lease: Lease; readonly number: number; readonly value: Stored }
  | { readonly kind: "log"; readonly lease: Lease; readonly timeMs: number; readonly text: string }
  | { readonly kind: "usage"; readonly lease: Lease; readonly usage: Usage }
  | { readonly kind: "progress"; readonly lease: Lease }
  | { readonly kind: "capacity"; readonly slots: number }
  | { readonly kind: "shutdown" };

/** From the lease thread to the main thread, in lists. */
export type Notice =
  | { readonly kind: "task"; readonly task: Assignment }
  | { readonly kind: "cancel"; readonly lease: Lease; readonly cancellation: Cancellation }
  | { readonly kind: "committed"; readonly lease: Lease; readonly number: number }
  | { readonly kind: "refused"; readonly lease: Lease; readonly number: number; readonly why: string }
  | { readonly kind: "answer"; readonly lease: Lease; readonly offset: number; readonly entries: readonly Entry[] }
  | { readonly kind: "log"; readonly level: keyof Logger; readonly message: string }
  | { readonly kind: "registered"; readonly name: string }
  | { readonly kind: "stopped"; readonly error?: PostedError };

/** An error loses its class and its fields on the way to another thread. */
export interface PostedError extends ApiErrorOptions {
  readonly message: string;
  /** Not set for a mistake in the configuration. */
  readonly code?: Code;
}

export function isAppend(stored: Stored): stored is Append {
  return typeof stored === "object" && "entries" in stored;
}
