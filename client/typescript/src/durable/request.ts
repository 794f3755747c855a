// What a journal gets from the calls of a function and from its attempt, and what it gives back.

import type { Encoded } from "../payload.js";
import type { Answer } from "./answer.js";
import type { CallKind, Entry, Failed, Flags, Suspension, Wait, Waits } from "./entry.js";

/** What a journal needs of its attempt. */
export interface Recorder {
  readonly flags: Flags;
  /** True in a test of recorded calls. No other call is executed, and the attempt is suspended after the last entry. */
  readonly onlyReplays: boolean;
  /** True if no hash of arguments may be recorded. That of a short value would reveal it. */
  readonly hasHiddenValues: boolean;
  /** How long an entry is held back for a recorded call that does not come. */
  readonly patienceMs: number;
  now(): number;
  /** The error for calls, if the attempt must stop. */
  stopError(): Error | undefined;
  /** Resolves when the entries are acknowledged. It is not called again before. */
  append(offset: number, entries: readonly Entry[]): Promise<void>;
  /**
   * Keeps the attempt for a short time, if that is worth it. Resolves with the entries of waits that have ended, or with
   * none. `list` returns `undefined` to end that early.
   */
  poll?(offset: number, list: () => Waits | undefined): Promise<readonly Entry[]> | undefined;
  failureOf(error: Error & { readonly type: string }): Failed;
  log(line: string): void;
}

/** A call as the function makes it. It has either `execute` or `wait`. */
export interface Request {
  readonly kind: CallKind;
  readonly name: string;
  /** Describes the arguments. */
  readonly args?: string;
  readonly undo?: string | undefined;
  /** Of a reply. */
  readonly signalId?: string | undefined;
  /** Why the library makes this call, if the function has not. */
  readonly reason?: string;
  /** True if the call gets a BEGIN at once. */
  readonly begins?: boolean;
  readonly atMostOnce?: boolean;
  /** Throws if the call must not be executed. */
  readonly check?: () => void;
  readonly execute?: () => Promise<Encoded>;
  readonly wait?: Wait;
  /** Returns or throws what the function gets for the entry. `begin` is the call's BEGIN. */
  read(entry: Entry, begin: Entry | undefined): unknown;
}

/** Returned by `read` if the function does not get the entry. The library makes both calls, and it gets the second. */
export class Instead {
  constructor(
    readonly first: Request,
    readonly second: Request,
  ) {}
}

/** A call whose promise is not settled. */
export interface Open {
  readonly request: Request;
  readonly answer: Answer;
  /** Of the call in this attempt. */
  readonly number: number;
  /** Has no result. It has `begin` once the call has a BEGIN. */
  entry: Entry;
  /** The BEGIN that an earlier attempt has written. */
  begun?: Entry;
  /** Of a wait: when it has entered a race. */
  race?: { readonly stretch: number; readonly got: number };
  /** Of a wait: from when this attempt counts its duration. */
  sinceMs?: number;
  /** Of a child run. */
  isCancelled?: boolean;
}

export type Ending =
  | { readonly kind: "returned"; readonly value: unknown }
  | { readonly kind: "continued"; readonly input: Encoded }
  | { readonly kind: "threw"; readonly error: unknown }
  | ({ readonly kind: "suspended" } & Suspension);
