// The clock and the signals of `play`.

import { endOf, epochMsOf, type Moment, type Time } from "../durable/time.js";
import type { Task } from "../worker/task.js";

/** A signal for {@link play}. */
export interface PlayedSignal {
  readonly name: string;
  readonly value?: unknown;
  readonly sender?: string;
  /** The key of its reply in `replies`. Default: its index in `signals`. */
  readonly id?: string;
  /** When it is sent: a time, or a duration after the start. Default: at the start. */
  readonly at?: Time;
}

/** Options of {@link play}. */
export interface PlayOptions {
  /** The time at which the run starts. Default: now. */
  start?: Moment;
  signals?: readonly PlayedSignal[];
  /** A function or a task for each child workflow, by name. Default: the tasks among the `children` are played. */
  children?: Readonly<Record<string, Task<never> | ((input: never) => unknown)>>;
  /** Cancels the run: at a time, a duration after the start, or when the signal is aborted, for example by a step. */
  cancel?: Time | AbortSignal;
  /** `play` throws after so many attempts, because the function may never end. Each wait needs one. Default: 1000. */
  attemptsMax?: number;
}

export type Sent = PlayedSignal & { readonly id: string; readonly atMs: number };

/** What a run shares with its children. */
export class Stage {
  readonly options: PlayOptions;
  readonly logs: string[] = [];
  /** Those that were not received, oldest first. */
  readonly signals: Sent[];
  readonly aborted: AbortSignal | undefined;
  readonly #cancelMs: number;
  nowMs: number;
  attempts = 0;

  constructor(options: PlayOptions) {
    const { start = new Date(), signals = [], cancel } = options;
    const startMs = epochMsOf(start);
    const timeOf = (time: Time) => {
      const end = endOf(time);
      return "untilMs" in end ? end.untilMs : startMs + end.forMs;
    };
    this.options = options;
    this.nowMs = startMs;
    this.signals = signals
      .map((one, index) => ({ ...one, id: one.id ?? String(index), atMs: timeOf(one.at ?? 0) }))
      .toSorted((a, b) => a.atMs - b.atMs);
    this.aborted = cancel instanceof AbortSignal ? cancel : undefined;
    this.#cancelMs = cancel === undefined || cancel instanceof AbortSignal ? Infinity : timeOf(cancel);
  }

  get cancelMs(): number {
    return this.aborted?.aborted ? this.nowMs : this.#cancelMs;
  }
}
