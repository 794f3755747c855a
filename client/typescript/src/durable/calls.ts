// The methods of a context that use the journal. They check their arguments, and convert values from and to entries.

import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { messageOf } from "../errors.js";
import { stringifyJson } from "../json.js";
import { byteLength, decode, type Encoded, encode, PAYLOAD_BYTES_MAX, toPayload } from "../payload.js";
import { type Schema, validateAtOnce } from "../schema.js";
import { inStepSpan } from "../tracing.js";
import type { Attempt } from "../worker/attempt.js";
import type { Calls, ChildOptions, ReceiveOptions, StepName } from "../worker/context.js";
import { TaskError } from "../worker/errors.js";
import { type Child, nameOfChild, type Task } from "../worker/task.js";
import { cut } from "../worker/text.js";
import { describeArguments } from "./arguments.js";
import { type Entry, NAME_BYTES_MAX, REPLY, type Wait } from "./entry.js";
import { ChildFailed, detailsOf, invalidStep, Mistake, StepFailed, StepInterrupted, typeOf } from "./errors.js";
import { Instead, type Request } from "./request.js";
import { record, restore } from "./results.js";
import { endOf, type Time } from "./time.js";

const SIGNALS_MAX = 16;
/** Nodes refuse times from here on. */
const YEAR_10000_MS = Date.UTC(10_000, 0);

const FINAL = { retryable: false };

export const MIXED = "a task can't use both ctx.checkpoint and the calls of a durable function, such as ctx.step";

const running = new AsyncLocalStorage<{ attempt: Attempt; name: string; isOver: boolean }>();

export function callsOf(attempt: Attempt, task: Task<never>): Calls {
  function checkUse(name: string): void {
    const outer = running.getStore();
    if (outer?.attempt === attempt && !outer.isOver) {
      throw invalidStep(`\`${name}\` is inside of the step \`${outer.name}\`, which a later attempt may skip`);
    }
    if (attempt.hasOwnCheckpoint) throw invalidStep(MIXED);
  }

  function allowed(request: Request): Request {
    checkUse(request.name);
    return request;
  }

  function call(describe: () => Request): Promise<never> {
    return attempt.journal.call(() => allowed(describe())) as Promise<never>;
  }

  function nameOf(given: unknown, what: string): string {
    if (typeof given !== "string" || given === "") throw invalidStep(`${what} needs a name`);
    return cut(attempt.mask.text(given), NAME_BYTES_MAX);
  }

  function undoOf(callName: string, undo: StepName["undo"]): Pick<Request, "undo" | "check"> {
    if (undo === undefined) return {};
    const [name] = Object.entries(task.undo ?? {}).find((named) => named.includes(undo)) ?? [];
    const what = `the step \`${callName}\` has an undo`;
    if (name === undefined) throw invalidStep(`${what} that is not in the option \`undo\` of its task`);
    const check = () => {
      if (attempt.task.hasCompensation) return;
      const remedy = `compensate: {task: {type: ${task.type}.undo}, with: "\${self.with}"}`;
      const add = "Add this to the step of the workflow, and migrate open runs";
      throw invalidStep(`${what}, but nothing would call it. ${add}: ${remedy}`);
    };
    return { undo: name, check };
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

  /** A child or a later round would take the mask for the value. */
  function inputOf(value: unknown, what: string, remedy: string): Encoded {
    return sendable(value, what, (plain) => {
      const isSame = Buffer.compare(toPayload(attempt.mask.value(plain)).data, toPayload(plain).data) === 0;
      if (isSame) return attempt.encrypt(plain);
      throw new Error(`it has a secret; ${remedy}`);
    });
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
    const { tidiesUp = false } = attempt.flags;
    const { undo, atMostOnce = false } = typeof given === "object" ? given : {};
    return {
      kind: "step",
      name,
      ...undoOf(name, undo),
      atMostOnce,
      // Nodes learn of the option `tidyUp` from an entry.
      begins:
        atMostOnce ||
        (undo !== undefined && attempt.isRepairable) ||
        (tidiesUp && !attempt.journal.entries.at(-1)?.tidiesUp),
      args: describeArguments(args),
      // The step may be executed later, but keeps the `AsyncLocalStorage` of its call.
      execute: AsyncResource.bind(execute),
      read(entry) {
        const { failure } = entry;
        if (!failure) return resultOf(entry);
        // Nodes put a prefix before a type that is reserved for them. The first attempt has got it without.
        const type = failure.type.replace(/^Worker\.(?=Quorus)/, "");
        if (type === "StepInterrupted") throw new StepInterrupted(failure.message);
        throw new StepFailed(type, failure.message, { retryable: false, details: detailsOf(failure) });
      },
    };
  }

  const wait = (name: string, until: Wait, read: Request["read"]): Request => {
    const endMs = until.untilMs ?? attempt.now() + (until.forMs ?? 0);
    if (endMs >= YEAR_10000_MS) throw invalidStep("a wait can't end after the year 9999");
    return { kind: "wait", name: nameOf(name, "a wait"), wait: until, read };
  };

  function receive(signals: string[], end: Wait, schema: Schema | undefined): Request {
    return wait(`receive ${signals.join(", ")}`, { signals, ...end }, (entry, begin) => {
      const { signal: name, sender = "", signalId: id = "" } = entry;
      if (!name) return undefined;
      const { value, problem } = schema ? validateAtOnce(schema, valueOf(entry)) : { value: valueOf(entry) };
      // Programs of 0.4.0 may return a signal, so the id is left out of its JSON.
      if (problem === undefined) return Object.defineProperty({ name, value, sender }, "id", { value: id });
      const error = new TaskError("InvalidSignal", `the signal \`${name}\` does not fit: ${problem}`, FINAL);
      if (!attempt.isRepairable) throw error;
      const deadline = end.forMs === undefined ? end : { untilMs: (begin ?? entry).startedMs + end.forMs };
      return new Instead(rejection(id, error), receive(signals, deadline, schema));
    });
  }

  /** It is recorded even if nobody has asked. So a signal that earlier code has accepted is a mismatch. */
  function rejection(signalId: string, error: TaskError): Request {
    const request = reply(signalId, error);
    const execute = () => {
      attempt.log(`${error.message}. It is ignored`);
      return request.execute!();
    };
    return { ...request, reason: error.message, execute };
  }

  function reply(signalId: string, given: unknown): Request {
    const failure = given instanceof Error && { type: "type" in given ? String(given.type) : typeOf(given), given };
    const value = sendable(failure ? null : given, "a reply", (plain) => {
      if (failure) {
        const [type, message] = [attempt.mask.text(failure.type), attempt.masked(failure.given.message)];
        return stringifyJson({ error: { type, message } });
      }
      // The encrypted fields are those of the value.
      const sealed = attempt.encrypt(attempt.mask.value(plain));
      if (typeof sealed !== "string") throw new Error("it must be JSON");
      return `{"value":${sealed}}`;
    });
    return { kind: "publish", name: REPLY, signalId, execute: async () => value, read: () => undefined };
  }

  function childRun(workflow: Child, input: unknown, options: ChildOptions = {}): Request {
    const child = nameOf(nameOfChild(workflow), "a child");
    const remedy = "the child's definition must name the secret itself";
    const childInput = inputOf(input, `the input of the child \`${child}\``, remedy);
    const request = wait(`child ${child}`, { child, childInput }, (entry) => {
      const { failure, childRunId: runId } = entry;
      if (!failure) return valueOf(entry);
      throw new ChildFailed(failure.type, failure.message, { runId, details: detailsOf(failure) });
    });
    const { undo, check: checkUndo } = undoOf(request.name, options.undo);
    const check = () => {
      checkUndo?.();
      // For other functions, the node reports this.
      if (!attempt.isRepairable || attempt.task.children.includes(child)) return;
      const add = "Add it to the option `children`, apply the workflow, and migrate this run";
      throw invalidStep(`\`${child}\` is not among the children of the run's definition. ${add}`);
    };
    return { ...request, undo, check, args: describeArguments([input]) };
  }

  return {
    step(given, body, ...args) {
      const name = typeof given === "object" ? given?.name : given;
      if (attempt.cancellation?.reason === "requested") {
        const remedy = attempt.flags.tidiesUp ? "" : ". To execute steps then, give the task the option `tidyUp`";
        attempt.log(`the step \`${name}\` is refused, because the attempt was cancelled${remedy}`);
      }
      return call(() => step(given, body, args));
    },

    addUndo: (given, undo, value) =>
      call(() => {
        const name = `begin ${nameOf(given, "an undo")}`;
        if (!undo) throw invalidStep(`ctx.addUndo needs the function that undoes \`${given}\``);
        // It has no effect, so it is never in doubt.
        return { ...step({ name, undo }, () => value, [value]), begins: false };
      }),

    now: () => call(() => ({ ...step("now", () => new Date(attempt.now()).toISOString(), []), read: dateOf })),

    wait: (time: Time) => call(() => wait("wait", endOf(time), () => undefined)),

    receive: (names: string | readonly string[], given?: Time | ReceiveOptions) =>
      call(() => {
        const signals = [names].flat().map((name) => nameOf(name, "a signal"));
        if (signals.length === 0 || signals.length > SIGNALS_MAX) {
          throw invalidStep(`ctx.receive has ${signals.length} names, expected 1 to ${SIGNALS_MAX}`);
        }
        const unknown = signals.find((name) => attempt.lacksSignal(name));
        if (unknown) {
          const remedy = "Add it, apply the workflow, and use `quorus runs migrate`";
          throw invalidStep(`\`${unknown}\` is not among the \`signals\` of the run's definition. ${remedy}`);
        }
        const { timeout, schema } = isOptions(given) ? given : { timeout: given };
        return receive(signals, timeout === undefined ? {} : endOf(timeout), schema);
      }),

    reply: (signal, value) =>
      call(() => {
        if (!signal?.id) throw invalidStep("ctx.reply needs what ctx.receive has returned, or an object with its `id`");
        return reply(signal.id, value);
      }),

    child: (workflow: Child, input?: unknown, options?: ChildOptions) => call(() => childRun(workflow, input, options)),

    startChild: (workflow: Child, input?: unknown, options?: ChildOptions) =>
      attempt.journal.start(() => allowed({ ...childRun(workflow, input, options), begins: true })) as never,

    patched(given) {
      try {
        const name = nameOf(given, "a patch");
        checkUse(name);
        return attempt.journal.patched(name);
      } catch (error) {
        throw attempt.journal.fail(error as TaskError);
      }
    },

    continueWith: (input) =>
      attempt.journal.continueWith(() => {
        checkUse("continueWith");
        return inputOf(input, "the input of the next round", "leave it out, and read it inside of a step");
      }) as Promise<never>,

    publish: (given, value) =>
      call(() => {
        const name = nameOf(given, "a published value");
        const encoded = sendable(value, `the published value \`${name}\``);
        return { kind: "publish", name, execute: async () => encoded, read: () => undefined };
      }),
  };
}

/** A `Date` and each type of `Temporal` have another tag. */
function isOptions(given: unknown): given is ReceiveOptions {
  return Object.prototype.toString.call(given) === "[object Object]";
}

function valueOf({ value }: Entry): unknown {
  return value === undefined ? null : decode(value);
}

function dateOf(entry: Entry): Date {
  return new Date(valueOf(entry) as string);
}

/** The result of a step or a child run. A step that has returned nothing has no value. */
export function resultOf({ kind, value }: Entry): unknown {
  return kind === "step" && typeof value === "string" ? restore(value) : value && decode(value);
}

function recorded(name: string, value: unknown, attempt: Attempt): ReturnType<typeof record> {
  try {
    return record(value, attempt.mask);
  } catch (error) {
    const message = `the result of the step \`${name}\`: ${messageOf(error)}`;
    const mistake = new Mistake("InvalidOutput", message, { cause: error });
    throw attempt.isRepairable ? attempt.journal.fail(mistake) : mistake;
  }
}
