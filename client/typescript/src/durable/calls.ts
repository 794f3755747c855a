// The methods of a context that use the journal. They check their arguments, and convert values from and to entries.

import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { messageOf } from "../errors.js";
import { stringifyJson } from "../json.js";
import { byteLength, decode, type Encoded, encode, PAYLOAD_BYTES_MAX, toPayload } from "../payload.js";
import { inStepSpan } from "../tracing.js";
import type { Attempt } from "../worker/attempt.js";
import type { Calls, StepName } from "../worker/context.js";
import { TaskError } from "../worker/errors.js";
import { type Child, nameOfChild, type Task } from "../worker/task.js";
import { cut } from "../worker/text.js";
import { type Entry, NAME_BYTES_MAX, type Wait } from "./entry.js";
import { ChildFailed, detailsOf, invalidStep, StepFailed } from "./errors.js";
import type { Request } from "./journal.js";
import { record, restore } from "./results.js";
import { type Duration, endOf } from "./time.js";

const SIGNALS_MAX = 16;
/** Nodes refuse times from here on. */
const YEAR_10000_MS = Date.UTC(10_000, 0);
/** Limits the time that a call needs to describe its arguments. */
const ARGUMENT_PARTS_MAX = 64;
const ARGUMENT_LENGTH_MAX = 256;

export const MIXED = "a task can't use both ctx.checkpoint and the calls of a durable function, such as ctx.step";

const running = new AsyncLocalStorage<{ attempt: Attempt; name: string; isOver: boolean }>();

export function callsOf(attempt: Attempt, task: Task<never>): Calls {
  function call(describe: () => Request): Promise<never> {
    const checked = () => {
      const request = describe();
      const outer = running.getStore();
      if (outer?.attempt === attempt && !outer.isOver) {
        throw invalidStep(
          `\`${request.name}\` is inside of the step \`${outer.name}\`, which a later attempt may skip`,
        );
      }
      if (attempt.hasOwnCheckpoint) throw invalidStep(MIXED);
      if (!attempt.hasJournal && (request.kind !== "step" || request.undo)) {
        const what = request.undo ? "an undo" : request.kind === "wait" ? "a wait" : "ctx.publish";
        if (attempt.isCompat) throw invalidStep(`${what} needs a worker without QUORUS_STEP_COMPAT`);
        throw invalidStep(`${what} needs a cluster of format 5: upgrade all its nodes`);
      }
      return request;
    };
    return attempt.journal.call(checked) as Promise<never>;
  }

  function nameOf(given: unknown, what: string): string {
    if (typeof given !== "string" || given === "") throw invalidStep(`${what} needs a name`);
    const name = attempt.mask.text(given);
    // A checkpoint of version 0.3.0 has the whole name.
    return attempt.hasJournal && attempt.older.length === 0 ? cut(name, NAME_BYTES_MAX) : name;
  }

  function undoOf(stepName: string, undo: StepName["undo"]): string | undefined {
    if (undo === undefined) return undefined;
    const [name] = Object.entries(task.undo ?? {}).find((named) => named.includes(undo)) ?? [];
    const what = `the step \`${stepName}\` has an undo`;
    if (name === undefined) throw invalidStep(`${what} that is not in the option \`undo\` of its task`);
    if (attempt.hasJournal && !attempt.task.hasCompensation) {
      const remedy = `compensate: {task: {type: ${task.type}.undo}, with: "\${self.with}"}`;
      throw invalidStep(`${what}, but nothing would call it. Add this to the step of the workflow: ${remedy}`);
    }
    return name;
  }

  /** A value that is refused has had no effect yet. */
  function sendable(value: unknown, what: string, protect = (plain: Encoded) => attempt.mask.value(plain)): Encoded {
    try {
      const encoded = protect(encode(value));
      if (byteLength(encoded) <= PAYLOAD_BYTES_MAX) return encoded;
    } catch (error) {
      throw invalidStep(`${what}: ${messageOf(error)}`);
    }
    throw invalidStep(`${what} has more than ${PAYLOAD_BYTES_MAX} bytes`);
  }

  /** A child would take the mask for the value. */
  function withoutSecret(plain: Encoded): Encoded {
    if (Buffer.compare(toPayload(attempt.mask.value(plain)).data, toPayload(plain).data) === 0) return plain;
    throw new Error("it has a secret; the child's definition must name the secret itself");
  }

  function step(given: string | StepName, body: (...args: never) => unknown, args: unknown[]): Request {
    const name = nameOf(typeof given === "object" ? given?.name : given, "a step");
    if (typeof body !== "function") throw invalidStep(`the step \`${name}\` needs a function, not its result`);
    const execute = async () => {
      const scope = { attempt, name, isOver: false };
      let value: unknown;
      try {
        value = await running.run(scope, () => inStepSpan(name, () => body(...(args as never))));
      } finally {
        scope.isOver = true;
      }
      const { json, hadSecret } = recorded(name, value, attempt);
      if (hadSecret) attempt.log(`the result of the step \`${name}\` has a secret, which is masked`);
      return json;
    };
    return {
      kind: "step",
      name,
      undo: undoOf(name, typeof given === "object" ? given.undo : undefined),
      // A hash of a short value would reveal it.
      args: attempt.hasHiddenValues ? "" : describeArguments(args),
      // The step may be executed later, but keeps the `AsyncLocalStorage` of its call.
      execute: AsyncResource.bind(execute),
      read(entry) {
        const { failure } = entry;
        if (!failure) return resultOf(entry);
        // Nodes put a prefix before a type that is reserved for them. The first attempt has got it without.
        const type = failure.type.replace(/^Worker\.(?=Quorus)/, "");
        throw new StepFailed(type, failure.message, { retryable: false, details: detailsOf(failure) });
      },
    };
  }

  const wait = (name: string, until: Wait, read: Request["read"]): Request => {
    const endMs = until.untilMs ?? attempt.now() + (until.forMs ?? 0);
    if (endMs >= YEAR_10000_MS) throw invalidStep("a wait can't end after the year 9999");
    return { kind: "wait", name: nameOf(name, "a wait"), wait: until, read };
  };

  return {
    step: (name, body, ...args) => call(() => step(name, body, args)),

    addUndo: (given, undo, value) =>
      call(() => {
        const name = `begin ${nameOf(given, "an undo")}`;
        if (!undo) throw invalidStep(`ctx.addUndo needs the function that undoes \`${given}\``);
        return step({ name, undo }, () => value, [value]);
      }),

    now: () => call(() => ({ ...step("now", () => new Date(attempt.now()).toISOString(), []), read: dateOf })),

    wait: (time: Duration | Date) => call(() => wait("wait", endOf(time), () => undefined)),

    receive: (names: string | readonly string[], timeout?: Duration | Date) =>
      call(() => {
        const signals = [names].flat().map((name) => nameOf(name, "a signal"));
        if (signals.length === 0 || signals.length > SIGNALS_MAX) {
          throw invalidStep(`ctx.receive has ${signals.length} names, expected 1 to ${SIGNALS_MAX}`);
        }
        const until = { signals, ...(timeout !== undefined && endOf(timeout)) };
        return wait(`receive ${signals.join(", ")}`, until, (entry) =>
          entry.signal ? { name: entry.signal, value: valueOf(entry), sender: entry.sender ?? "" } : undefined,
        );
      }),

    child: (workflow: Child, input?: unknown) =>
      call(() => {
        const child = nameOf(nameOfChild(workflow), "a child");
        const childInput = sendable(input, `the input of the child \`${child}\``, withoutSecret);
        const request = wait(`child ${child}`, { child, childInput }, (entry) => {
          const { failure, childRunId: runId } = entry;
          if (!failure) return valueOf(entry);
          throw new ChildFailed(failure.type, failure.message, { runId, details: detailsOf(failure) });
        });
        return { ...request, args: attempt.hasHiddenValues ? "" : describeArguments([input]) };
      }),

    publish: (given, value) =>
      call(() => {
        const name = nameOf(given, "a published value");
        const encoded = sendable(value, `the published value \`${name}\``);
        return { kind: "publish", name, execute: async () => encoded, read: () => undefined };
      }),
  };
}

function valueOf({ value }: Entry): unknown {
  return value === undefined ? null : decode(value);
}

function dateOf(entry: Entry): Date {
  return new Date(valueOf(entry) as string);
}

/** The result of a step. One that has returned nothing has no value. */
export function resultOf({ value }: Entry): unknown {
  return typeof value === "string" ? restore(value) : value && decode(value);
}

function recorded(name: string, value: unknown, { mask, isCompat }: Attempt): ReturnType<typeof record> {
  try {
    if (!isCompat) return record(value, mask);
    const plain = stringifyJson(value);
    const json = mask.json(plain);
    return { json, hadSecret: json !== plain };
  } catch (error) {
    const message = `the result of the step \`${name}\`: ${messageOf(error)}`;
    throw new TaskError("InvalidOutput", message, { retryable: false, cause: error });
  }
}

/** The first plain values among the arguments. Instances of classes, such as connections, are left out. */
function describeArguments(args: readonly unknown[]): string {
  const values = [...args];
  const texts: string[] = [];
  // The loop also visits the values that it adds.
  for (const value of values) {
    if (typeof value !== "object" || value === null) {
      if (typeof value !== "function") texts.push(String(value).slice(0, ARGUMENT_LENGTH_MAX));
    } else if (Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype) {
      const room = Math.max(ARGUMENT_PARTS_MAX - values.length, 0);
      const keys = Array.isArray(value) ? [...value.slice(0, room).keys()] : Object.keys(value).toSorted();
      // Without calling a getter.
      for (const key of keys.slice(0, room)) values.push(Object.getOwnPropertyDescriptor(value, key)?.value);
    }
  }
  return texts.join("\0");
}
