// Reads what an attempt of a function would get from the history of its run.

import type { Entry } from "../durable/entry.js";
import { identityOf } from "../durable/matching.js";
import { entryOf } from "../durable/messages.js";
import type { Encryption } from "../encryption.js";
import { ApiError, ConfigurationError, unlessNotFound } from "../errors.js";
import type { Payload, Run, StepState } from "../gen/quorus/v1/common_pb.js";
import { EventType, type HistoryEvent, RunService } from "../gen/quorus/v1/run_pb.js";
import { type Step, WorkflowService } from "../gen/quorus/v1/workflow_pb.js";
import type { Encoded } from "../payload.js";
import type { Assignment } from "../worker/protocol.js";
import type { Session } from "./session.js";

const PAGE_SIZE = 1000;
const WITH_INPUT = new Set([EventType.STEP_QUEUED, EventType.STEP_LEASED]);
const ENDS_OF_WAITS = new Set([EventType.ATTEMPT_ENDED, EventType.STEP_JOURNALED, EventType.STEP_REOPENED]);

/** What the run's version of the workflow allows a function. */
export interface Definition {
  readonly children: readonly string[];
  readonly hasUndo: boolean;
  readonly signals: readonly string[];
}

/** Its values are as they are stored. */
export interface Recording extends Partial<Assignment> {
  readonly runId: string;
  readonly input: Encoded;
  readonly journal: readonly Entry[];
  readonly encryption: Encryption | undefined;
  /** Not set if it is unknown, or if the function has ended. */
  readonly definition?: Definition | undefined;
}

export async function readRecording(session: Session, run: Run, named: string | undefined): Promise<Recording> {
  const { namespace, workflow, runId, runUid } = run;
  if (run.dataHidden) throw new ApiError("PERMISSION_DENIED", "a replay needs the permission to see the data of runs");
  const step = named ?? onlyFunction(run);
  const state = stateOf(run, step);
  const read = async (payload: Payload | undefined) => payload && session.fetch(payload, {});

  async function* history(journalOf?: string): AsyncGenerator<HistoryEvent> {
    let pageToken = "";
    do {
      const request = { namespace, runId, runUid, journalOf, pageToken, pageSize: PAGE_SIZE };
      const page = await session.call(RunService.method.getRunHistory, request, {});
      yield* page.events.filter((event) => event.step === step);
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
  }

  // The run may go on meanwhile, so later events are left out.
  const journal: Entry[] = [];
  for await (const { type, journal: entry, payload, failure, sequence } of history(step)) {
    if (type !== EventType.STEP_JOURNALED || !entry || sequence > run.sequence) continue;
    const failed = failure && { type: failure.type, message: failure.message, details: await read(failure.details) };
    journal.push({ ...entryOf(entry), value: await read(payload), failure: failed });
  }
  const round = state.journal?.round ?? 0n;
  let input: Payload | undefined;
  let waiting: Entry | undefined;
  for await (const { type, outcome, payload, sequence, journal: entry, signal } of history()) {
    if (sequence > run.sequence) break;
    if (round > 0n ? outcome === "continued" : payload && WITH_INPUT.has(type)) input = payload;
    if (type === EventType.ATTEMPT_ENDED && entry) waiting = { ...entryOf(entry), signal };
    else if (ENDS_OF_WAITS.has(type)) waiting = undefined;
  }
  const values = { input: (await read(input)) ?? "null", checkpoint: await read(state.checkpoint) };
  const definition = run.endedAt || state.endedAt ? undefined : await definitionOf(session, run, step);
  const ids = { namespace, workflow, runId, runUid, step, round, definition };
  return { ...ids, ...values, journal: withOpenWait(journal.toReversed(), waiting), encryption: session.encryption };
}

async function definitionOf(session: Session, run: Run, step: string): Promise<Definition | undefined> {
  const request = { namespace: run.namespace, name: run.workflow, version: run.workflowVersion };
  const found = await session.call(WorkflowService.method.getWorkflow, request, {}).catch(unlessNotFound);
  const spec = found?.workflow?.workflow?.spec;
  if (!spec) return undefined;
  const ofTemplates = Object.values(spec.templates).flatMap(({ steps }) => steps);
  const all = withInner([...spec.steps, ...spec.finally, ...spec.onAttention, ...ofTemplates]);
  // Steps in different containers may have the same id.
  const steps = all.filter(({ id, kind }) => id === step.split(/[./]/).at(-1) && kind.case === "task");
  if (steps.length === 0) return undefined;
  const children = steps.flatMap(({ kind }) => (kind.case === "task" ? kind.value.children : []));
  return { children, hasUndo: steps.some(({ compensate }) => compensate), signals: Object.keys(spec.signals) };
}

function withInner(steps: readonly Step[]): Step[] {
  return steps.flatMap((step) => {
    const { kind } = step;
    const isContainer = kind.case === "group" || kind.case === "forEach" || kind.case === "repeat";
    return isContainer ? withInner(kind.value.steps) : [step];
  });
}

/** Throws if a filter can select no run, because of a wrong name or namespace. */
export async function checkWorkflows(session: Session, filter: string): Promise<void> {
  const { namespace } = session;
  const lacks = (what: string) => {
    const remedy = "Check the namespace, and give a `filter` with the workflows that use the function";
    return new ConfigurationError(`nothing to replay: the namespace \`${namespace}\` has no ${what}. ${remedy}`);
  };
  const names = filter.split(/\s+/).flatMap((term) => /^workflow=([\w.,-]+)$/.exec(term)?.[1]?.split(",") ?? []);
  for (const name of names) {
    const found = await session.call(WorkflowService.method.getWorkflow, { namespace, name }, {}).catch(unlessNotFound);
    if (!found) throw lacks(`workflow \`${name}\``);
  }
  if (names.length > 0) return;
  const { workflows } = await session.call(WorkflowService.method.listWorkflows, { namespace, pageSize: 1 }, {});
  if (workflows.length === 0) throw lacks("workflows");
}

/** The wait of a suspended function will get an entry, so new code must make that call, too. It counts like a BEGIN. */
export function withOpenWait(journal: Entry[], waiting: Entry | undefined): Entry[] {
  if (!waiting?.call || waiting.after > journal.length) return journal;
  const identity = identityOf(waiting);
  const sinceRetry = journal.slice(journal.findLastIndex(({ kind }) => kind === "retry") + 1);
  if (sinceRetry.some((entry) => entry.kind === "begin" && identityOf(entry) === identity)) return journal;
  // Of several waits, nodes show the first, with the signals of all.
  const own = new Set(waiting.name.replace(/^receive /, "").split(", "));
  const signal = (waiting.signal ?? "")
    .split(", ")
    .filter((name) => own.has(name))
    .join(", ");
  return [...journal, { ...waiting, kind: "begin", signal }];
}

function onlyFunction({ runId, steps }: Run): string {
  const functions = steps.filter(({ journal, role }) => journal && !role).map(({ step }) => step);
  const [only, other] = functions.length > 0 ? functions : steps.map(({ step }) => step);
  if (only && !other) return only;
  throw new ConfigurationError(`run \`${runId}\` does not have exactly one step with a journal: name it in \`step\``);
}

function stateOf(run: Run, step: string): Partial<StepState> {
  const state = run.steps.find((one) => one.step === step);
  // A step in an item is not listed.
  if (state || run.moreSteps || /[.[]/.test(step)) return state ?? {};
  throw new ConfigurationError(`run \`${run.runId}\` has no step \`${step}\``);
}
