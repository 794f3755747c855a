// An attempt without a worker and a node, for `play` and `replay`.

import type { Encryption } from "../encryption.js";
import { Secrets } from "../secrets/secrets.js";
import type { Tools } from "../worker/execute.js";
import type { Assignment } from "../worker/protocol.js";
import { nameOfChild, type Task } from "../worker/task.js";

const QUIET = { debug() {}, info() {}, warn() {}, error() {} };

/** The definition has all that the task declares. */
export function assignmentFor(task: Task<never>, runId: string, given: Partial<Assignment>): Assignment {
  const { type, children = [] } = task;
  const defaults: Partial<Assignment> = {
    namespace: "default",
    workflow: type,
    runId,
    runUid: runId,
    step: "main",
    type,
    attempt: 1,
    token: 1n,
    round: 0n,
    idempotencyKey: `${runId}/${type}`,
    undoneKey: "",
    inDoubt: false,
    labels: {},
    traceparent: "",
    tracestate: "",
    secrets: [],
    secretPlaces: [],
    hasCompensation: true,
    children: children.map(nameOfChild),
    undo: [],
  };
  return { ...defaults, ...given } as Assignment;
}

export function toolsFor(task: Task<never>, encryption?: Encryption, values: Record<string, string> = {}): Tools {
  const secrets = new Secrets({ values }, {});
  return { tasks: new Map([[task.type, task]]), secrets, encryption, logger: QUIET };
}
