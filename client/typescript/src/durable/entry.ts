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

/** The name of the publications that answer signals. */
export const REPLY = "quorus.reply";

export type CallKind = "step" | "wait" | "publish";
export type Kind = CallKind | "begin" | "cancel" | "patch" | "retry" | "stop";

/** The options of a function that nodes must know. */
export interface Flags {
  readonly repairable?: boolean;
  readonly tidiesUp?: boolean;
}

/** The end of one call, or what has happened in between. `journal.proto` explains the fields. */
export interface Entry extends Flags {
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
  readonly begin?: number;
  readonly child?: string | undefined;
  readonly signalId?: string | undefined;
}

export function endsCall({ kind }: Entry): boolean {
  return kind === "step" || kind === "wait" || kind === "publish";
}

export interface Append {
  /** How many entries the journal has before these. */
  readonly offset: number;
  readonly entries: readonly Entry[];
  readonly bytes: number;
  readonly poll?: Waits;
}

/** What ends a wait. */
export interface Wait {
  readonly forMs?: number;
  readonly untilMs?: number;
  readonly signals?: readonly string[];
  readonly child?: string;
  readonly childInput?: Encoded;
}

export interface ListedWait {
  /** The entry that will end the wait, without its result. */
  readonly entry: Entry;
  readonly wait: Wait;
}

export interface Waits {
  readonly waits: readonly ListedWait[];
  /** The positions of their BEGIN entries. */
  readonly children: readonly number[];
}

export type Suspension = { readonly journalLength: number } & (ListedWait | Waits);
