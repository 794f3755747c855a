// What a journal consists of. All of it is plain data, so it can be posted to the lease thread.

import type { Encoded } from "../payload.js";

/** Longer names of calls are cut. */
export const NAME_BYTES_MAX = 200;

/** Why an attempt, a step of a function or a child run has failed. */
export interface Failed {
  readonly type: string;
  readonly message: string;
  readonly details?: Encoded | undefined;
  readonly nonRetryable?: boolean;
  readonly nothingDone?: boolean;
  readonly retryAfterMs?: bigint;
}

export type Kind = "step" | "wait" | "publish";

/** The end of one call. `journal.proto` explains the fields. */
export interface Entry {
  readonly kind: Kind;
  readonly name: string;
  readonly call: number;
  readonly after: number;
  /** In hexadecimal digits. */
  readonly fingerprint: string;
  readonly startedMs: number;
  readonly endedMs: number;
  readonly value?: Encoded | undefined;
  readonly failure?: Failed | undefined;
  readonly undo?: string | undefined;
  readonly signal?: string;
  readonly sender?: string;
  readonly childRunId?: string;
}

export interface Append {
  /** How many entries the journal has before these. */
  readonly offset: number;
  readonly entries: readonly Entry[];
  readonly bytes: number;
}

/** What ends a wait. */
export interface Wait {
  readonly forMs?: number;
  readonly untilMs?: number;
  readonly signals?: readonly string[];
  readonly child?: string;
  readonly childInput?: Encoded;
}

export interface Suspension {
  readonly journalLength: number;
  /** The entry that will end the wait, without its result. */
  readonly entry: Entry;
  readonly wait: Wait;
}
