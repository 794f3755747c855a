// Feeds recorded journals to a function, and executes nothing.

import { readFile } from "node:fs/promises";
import type { Client } from "../client/client.js";
import { type Recording, withOpenWait } from "../client/recording.js";
import type { Entry } from "../durable/entry.js";
import type { Encryption } from "../encryption.js";
import { decodeText } from "../environment.js";
import { ConfigurationError, QuorusError } from "../errors.js";
import { parseJson } from "../json.js";
import { encode } from "../payload.js";
import { secretsIn } from "../secrets/secrets.js";
import { Attempt, type Host } from "../worker/attempt.js";
import { execute } from "../worker/execute.js";
import { nameOfChild, type Task } from "../worker/task.js";
import { assignmentFor, toolsFor } from "./memory.js";

/** Where {@link replay} finds journals. `step` is needed if a run has several functions. */
export type ReplaySource<Input = unknown> =
  | { readonly client: Client; readonly runId: string; readonly step?: string }
  /** `filter` is that of `listRuns`. Default: the open runs of the function's own workflow. */
  | { readonly client: Client; readonly filter?: string; readonly step?: string }
  /** The output of `quorus runs journal RUN -o json`. `input` replaces the one that it has. */
  | { readonly file: string | URL; readonly input?: Input; readonly encryption?: Encryption };

/** A journal that the code does not fit, with the failure that a worker would report. */
export interface Misfit {
  /** The id of the run, or the file. */
  readonly runId: string;
  readonly type: string;
  readonly message: string;
}

/** The code does not fit some of the journals. */
export class ReplayError extends QuorusError {
  override name = "ReplayError";
  readonly misfits: readonly Misfit[];

  constructor(misfits: readonly Misfit[], count: number) {
    const lines = misfits.map(({ runId, type, message }) => `\n  ${runId}: ${type}: ${message}`);
    super(`the code does not fit ${misfits.length} of ${count} journals:${lines.join("")}`);
    this.misfits = misfits;
  }
}

/**
 * Runs a function against recorded journals, up to their last entries. It executes no step, and changes no run.
 *
 * @returns how many journals it has replayed.
 * @throws {ReplayError} if a worker with this code would block or fail at one of them, or if an open run's version of
 * the workflow lacks a child or the undo of the function.
 * @throws {ConfigurationError} if the filter selects no run, and its workflow does not exist in the client's namespace.
 * @example
 * await replay(checkout, { client: new Client() });
 */
export async function replay<Input>(task: Task<Input>, source: ReplaySource<NoInfer<Input>>): Promise<number> {
  const misfits: Misfit[] = [];
  let count = 0;
  for await (const recording of recordingsOf(task.type, source)) {
    const misfit = (await misfitOf(task as Task<never>, recording)) ?? lackOf(task as Task<never>, recording);
    if (misfit) misfits.push(misfit);
    count++;
  }
  if (misfits.length > 0) throw new ReplayError(misfits, count);
  return count;
}

async function* recordingsOf(type: string, source: ReplaySource): AsyncGenerator<Recording> {
  if ("file" in source) {
    yield await read(source.file, source.input, source.encryption);
  } else if ("runId" in source) {
    yield await source.client.run(source.runId).recording(source.step);
  } else {
    const { client, filter = `workflow=${type} status=open`, step } = source;
    let isEmpty = true;
    for await (const { runId, runUid } of client.listRuns(filter)) {
      isEmpty = false;
      yield await client.run(runId).recording(step, runUid);
    }
    if (isEmpty) await client.checkWorkflows(filter);
  }
}

function lackOf({ children = [], undo }: Task<never>, { runId, definition }: Recording): Misfit | undefined {
  if (!definition) return undefined;
  const unknown = children.map(nameOfChild).filter((name) => !definition.children.includes(name));
  const lacks = unknown.map((name) => `the child \`${name}\``);
  if (undo && !definition.hasUndo) lacks.push("a `compensate` for the undo");
  const remedy = "Apply the workflow, and move open runs to that version with `quorus runs migrate`";
  const message = `the run's version of the workflow lacks ${lacks.join(" and ")}. ${remedy}`;
  return lacks.length > 0 ? { runId, type: "InvalidStep", message } : undefined;
}

async function misfitOf(task: Task<never>, given: Recording): Promise<Misfit | undefined> {
  const { encryption, definition, ...recording } = given;
  const { runId, input } = recording;
  // No step runs, so a secret needs only a value that can be masked.
  const secrets = typeof input === "string" ? secretsIn(input) : [];
  const values = Object.fromEntries(secrets.map((name) => [name, `the-secret-${name}-in-a-replay`]));
  const host: Host = {
    encryption,
    isStopping: false,
    onlyReplays: true,
    signals: definition?.signals,
    now: Date.now,
    poll() {},
    report: (report) => report.kind === "checkpoint" && attempt.committed(report.number),
  };
  const attempt: Attempt = new Attempt(assignmentFor(task, runId, { ...recording, secrets }), host);
  const outcome = await execute(attempt, toolsFor(task, encryption, values)).finally(() => attempt.end());
  if (outcome.kind !== "blocked" && outcome.kind !== "failed") return undefined;
  // A function may fail on purpose after its last entry.
  const isMeant = outcome.kind === "failed" && !outcome.isMistake && !attempt.journal.missed;
  return isMeant ? undefined : { runId, type: outcome.failure.type, message: outcome.failure.message };
}

/** An event as the command line prints it. Fields with default values are left out. */
interface Printed {
  readonly payload?: unknown;
  readonly signal?: string;
  readonly failure?: { readonly type?: string; readonly message?: string; readonly details?: unknown };
  readonly journal: Partial<Pick<Entry, "name" | "call" | "after" | "undo" | "signal" | "sender" | "begin" | "child">> &
    Pick<Entry, "kind" | "repairable"> &
    Partial<Record<"fingerprint" | "started_at" | "ended_at" | "signal_id" | "child_run_id", string>>;
}

async function read(file: string | URL, given: unknown, encryption: Encryption | undefined): Promise<Recording> {
  const saved = parseJson(decodeText(await readFile(file), file)) ?? {};
  const {
    events,
    input = null,
    round = 0,
    waiting,
  } = saved as { events?: Printed[]; input?: unknown; round?: number; waiting?: Printed };
  if (!Array.isArray(events) || !events.every((event) => event?.journal?.kind)) {
    throw new ConfigurationError(`${file} has no journal: save one with \`quorus runs journal RUN -o json\``);
  }
  const journal = withOpenWait(
    events.map(entryOf),
    waiting?.journal && { ...entryOf(waiting), signal: waiting.signal ?? "" },
  );
  return { runId: String(file), input: encode(given ?? input), round: BigInt(round), journal, encryption };
}

function entryOf({ payload, failure, journal }: Printed): Entry {
  const stored = (value: unknown) => (value === undefined ? undefined : encode(value));
  return {
    name: "",
    call: 0,
    after: 0,
    ...journal,
    fingerprint: Buffer.from(journal.fingerprint ?? "", "base64").toString("hex"),
    startedMs: Date.parse(journal.started_at ?? "") || 0,
    endedMs: Date.parse(journal.ended_at ?? "") || 0,
    signalId: journal.signal_id,
    childRunId: journal.child_run_id ?? "",
    value: stored(payload),
    failure: failure && { type: "", message: "", ...failure, details: stored(failure.details) },
  };
}
