import { randomUUID } from "node:crypto";
import type { DescMessage, DescMethod, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { call } from "../connection/call.js";
import { Nodes } from "../connection/nodes.js";
import { type ConnectionOptions, resolveSettings } from "../connection/settings.js";
import { Encryption } from "../encryption.js";
import { ApiError, ConfigurationError, QuorusError, unlessNotFound, type Violation } from "../errors.js";
import { type Run as RunMessage, RunSchema } from "../gen/quorus/v1/common_pb.js";
import { LifecycleService } from "../gen/quorus/v1/lifecycle_pb.js";
import { ConflictPolicy, ReusePolicy, RunService } from "../gen/quorus/v1/run_pb.js";
import { TriggerService } from "../gen/quorus/v1/trigger_pb.js";
import { type Problem, WorkflowService } from "../gen/quorus/v1/workflow_pb.js";
import { type Serialized, stringifyJson, unicodeEscape } from "../json.js";
import { activeTrace } from "../tracing.js";
import { isCopy, isTask, nameOfChild, type Task } from "../worker/task.js";
import { Trigger } from "../workflow/trigger.js";
import { Workflow, workflowOf } from "../workflow/workflow.js";
import { checkWorkflows } from "./recording.js";
import { RunHandle } from "./run-handle.js";
import { type CallOptions, Session } from "./session.js";
import type { Run } from "./views.js";

/** Options of a {@link Client}. */
export interface ClientOptions extends ConnectionOptions {
  /** Default: `QUORUS_NAMESPACE`, else `default`. */
  namespace?: string;
  /** The time limit of a call with all its tries. A watch fails after this time without any node. Default: 30 s. */
  timeoutMs?: number;
  /** Encrypts inputs and signals, and decrypts results. Default: `QUORUS_ENCRYPTION_KEYS` and `QUORUS_ENCRYPT`. */
  encryption?: Encryption;
  /** Who is recorded with changes in a cluster without keys. Nothing verifies it. */
  principal?: { subject: string; roles?: string[] };
}

/** Options of {@link Client.start}. */
export interface StartOptions extends CallOptions {
  /** Default: derived from the request id. */
  runId?: string;
  /** A start with the same id returns the same run, for 7 days. Default: a new one, which all tries of this call share. */
  requestId?: string;
  labels?: Readonly<Record<string, string>>;
  /** The version of the workflow. Default: the latest, or for a task the one that its code describes. */
  version?: number;
  /** What happens if a run with this id is active. Default: `reject`. */
  onConflict?: Lowercase<Exclude<keyof typeof ConflictPolicy, "UNSPECIFIED">>;
  /** What happens if a run with this id has ended. Default: `allow`. */
  onReuse?: Lowercase<Exclude<keyof typeof ReusePolicy, "UNSPECIFIED">>;
  /** The W3C trace context, which the tasks of the run get. Default: that of the active span of OpenTelemetry. */
  traceparent?: string;
}

/** The result of {@link Client.apply}. */
export interface Applied {
  readonly name: string;
  /** 0 for a trigger, which has no versions. */
  readonly version: number;
  /** The SHA-256 of the definition. It is the same for YAML and for code. */
  readonly digest: string;
  /** False if the latest version had this content already. */
  readonly changed: boolean;
  /** What is legal, but deserves a look. */
  readonly warnings: readonly Violation[];
}

type AnyWorkflow = Pick<Workflow, "name" | "toDefinition">;

/** How a start applies a function. An explicit `apply` sets neither field. */
interface ApplyOptions extends CallOptions {
  readonly reuseVersion?: boolean;
  /** For the function and all its children. */
  readonly keepsAllLatest?: boolean;
  readonly keepLatest?: boolean;
}

/** Options of {@link Client.signalWithStart}. A repeated call with the same `signalId` sends no second signal. */
export interface SignalWithStartOptions extends Omit<StartOptions, "onConflict"> {
  runId: string;
  name: string;
  value?: unknown;
  signalId?: string;
}

type StartArguments<Input> = undefined extends Input
  ? [input?: Input, options?: StartOptions]
  : [input: Input, options?: StartOptions];

/**
 * Applies workflows, and starts and follows runs. If a node does not answer, the call is repeated on the next one.
 * An idle client does not keep the process alive.
 *
 * @example
 * const client = new Client();
 * const run = await client.start("shop", { cents: 990 }, { requestId: "order-17" });
 * console.log(await run.result());
 */
export class Client implements Disposable {
  readonly #session: Session;
  /** Of this client's last `apply`. Starts pass it, so that any node knows that version. */
  #revision = 0n;
  /** The version that a start has applied for each function. 0 if the key may not apply. */
  readonly #versions = new WeakMap<Task<never>, number>();

  constructor(options: ClientOptions = {}) {
    const { env = process.env, timeoutMs = 30_000 } = options;
    if (!(timeoutMs > 0)) throw new ConfigurationError(`timeoutMs is ${timeoutMs}, expected a number above 0`);
    this.#session = new Session(
      new Nodes(resolveSettings(options)),
      options.namespace || env.QUORUS_NAMESPACE || "default",
      timeoutMs,
      options.encryption ?? Encryption.fromEnvironment(env),
      options.principal,
    );
  }

  /**
   * Makes a new version of a workflow, unless the latest has the same content. A string is a definition in YAML or
   * JSON. One that names no namespace gets that of the client. A task gets a workflow of its name, in which it runs
   * alone. The `children` of tasks are applied first, unless they are only named. A trigger is stored
   * without the workflows that it names.
   *
   * @throws {ApiError} with the reason `INVALID_WORKFLOW`, and all mistakes in `violations`.
   */
  apply(what: AnyWorkflow | Trigger | Task<never> | string, options: CallOptions = {}): Promise<Applied> {
    return what instanceof Trigger ? this.#applyTrigger(what, options) : this.#applyAll(what, new Set(), options);
  }

  async #applyTrigger(trigger: Trigger, options: CallOptions): Promise<Applied> {
    const session = this.#session;
    const request = { trigger: trigger.toMessage(session.namespace), principal: session.principal };
    const answer = await session.call(TriggerService.method.applyTrigger, request, options);
    const warnings = answer.warnings.map((problem) => violationOf(problem, false));
    return { name: trigger.name, version: 0, digest: answer.trigger?.digest ?? "", changed: answer.changed, warnings };
  }

  async #applyAll(
    given: AnyWorkflow | Task<never> | string,
    seen: Set<object>,
    options: ApplyOptions,
  ): Promise<Applied> {
    if (typeof given === "string") return this.#applyOne(given, options);
    seen.add(given);
    if (isTask(given)) await this.#checkIsFunction(given.type, options);
    const workflow = isTask(given) ? workflowOf(given) : given;
    const scopes = workflow instanceof Workflow ? [workflow, workflow.finally, workflow.onAttention] : [];
    for (const child of scopes.flatMap(({ children }) => [...children])) {
      if (typeof child !== "string" && !seen.has(child))
        await this.#applyAll(child, seen, { ...options, keepLatest: false });
    }
    // Programs of 0.4.0 deploy their functions by starting them.
    const isKept = options.keepsAllLatest || (options.reuseVersion && isTask(given) && given.repairable);
    return this.#applyOne(workflow, isKept ? { ...options, keepLatest: true } : options);
  }

  async #checkIsFunction(name: string, options: CallOptions): Promise<void> {
    const request = { namespace: this.#session.namespace, name };
    const found = await this.#session.call(WorkflowService.method.getWorkflow, request, options).catch(unlessNotFound);
    if (!found || found.workflow?.workflow?.metadata?.labels.function === name) return;
    const remedy = "Give the task another type, or start that workflow by its name";
    throw new ConfigurationError(
      `the workflow \`${name}\` was not made of a function, so it is not replaced. ${remedy}`,
    );
  }

  async #applyOne(workflow: AnyWorkflow | string, options: ApplyOptions): Promise<Applied> {
    const session = this.#session;
    const isText = typeof workflow === "string";
    // A workflow that was built in code names its namespace.
    const namespace = isText ? session.namespace : "default";
    const text = isText ? workflow : sourceOf(workflow, session.namespace);
    const definition = { case: "source", value: { text } } as const;
    const { reuseVersion, keepLatest } = options;
    try {
      const request = { definition, namespace, reuseVersion, keepLatest, principal: session.principal };
      const answer = await session.call(WorkflowService.method.applyWorkflow, request, options);
      if (answer.revision > this.#revision) this.#revision = answer.revision;
      return {
        name: answer.workflow?.workflow?.metadata?.name ?? "",
        version: Number(answer.workflow?.version),
        digest: answer.workflow?.digest ?? "",
        changed: answer.changed,
        warnings: answer.warnings.map((problem) => violationOf(problem, isText)),
      };
    } catch (error) {
      if (!(error instanceof ApiError && error.reason === "INVALID_WORKFLOW")) throw error;
      // An error has room for only a few mistakes. The plan has all.
      const request = { definition, namespace };
      const plan = await session.call(WorkflowService.method.planWorkflow, request, options).catch(() => {});
      const planned = plan?.problems.filter(({ warning }) => !warning).map((problem) => violationOf(problem, isText));
      const violations = planned && planned.length >= error.violations.length ? planned : error.violations;
      if (violations.length === 0) throw error;
      const lines = violations.map(({ field, description }) => `\n  ${field && `${field}: `}${description}`);
      throw new ApiError(error.code, `the workflow is not valid:${lines.join("")}`, {
        reason: error.reason,
        violations,
      });
    }
  }

  /** Starts a run of an applied workflow. With a {@link Workflow}, input and result have its types. */
  start<Input, Output>(
    workflow: Workflow<Input, Output>,
    ...rest: StartArguments<NoInfer<Input>>
  ): Promise<RunHandle<Output>>;
  /** Starts a function alone. The first start of a client applies it, if the key may do that, and reverts no deploy. */
  start<Input, Output>(
    task: Task<Input, Output>,
    ...rest: StartArguments<NoInfer<Input>>
  ): Promise<RunHandle<Serialized<Awaited<Output>>>>;
  start<Output = unknown>(workflow: string, input?: unknown, options?: StartOptions): Promise<RunHandle<Output>>;
  async start(
    what: AnyWorkflow | Task<never> | string,
    input?: unknown,
    options: StartOptions = {},
  ): Promise<RunHandle> {
    const session = this.#session;
    const request = await this.#startRequest(what, input, options);
    const { run } = await session.call(RunService.method.startRun, request, options);
    if (!run) throw new QuorusError("the node's answer has no run");
    return new RunHandle(session, run.runId, run.runUid);
  }

  /** Signals the run with this id. Starts it first, in the same step, unless it is open. Its workflow must be this one. */
  signalWithStart<Input, Output>(
    workflow: Workflow<Input, Output>,
    input: NoInfer<Input>,
    options: SignalWithStartOptions,
  ): Promise<RunHandle<Output>>;
  signalWithStart<Input, Output>(
    task: Task<Input, Output>,
    input: NoInfer<Input>,
    options: SignalWithStartOptions,
  ): Promise<RunHandle<Serialized<Awaited<Output>>>>;
  signalWithStart<Output = unknown>(
    workflow: string,
    input: unknown,
    options: SignalWithStartOptions,
  ): Promise<RunHandle<Output>>;
  async signalWithStart(
    what: AnyWorkflow | Task<never> | string,
    input: unknown,
    options: SignalWithStartOptions,
  ): Promise<RunHandle> {
    const session = this.#session;
    const start = await this.#startRequest(what, input, options);
    const signalId = options.signalId || start.requestId;
    const request = { start, name: options.name, signalId, payload: session.payload(options.value, signalId) };
    // A node signals any open run with the id.
    const { namespace, runId, workflow } = start;
    const found = await session.call(RunService.method.getRun, { namespace, runId }, options).catch(unlessNotFound);
    if (found?.run && !found.run.endedAt) checkWorkflowOf(found.run, workflow, "the signal was not sent");
    const { run } = await session.call(LifecycleService.method.signalWithStartRun, request, options);
    if (!run) throw new QuorusError("the node's answer has no run");
    checkWorkflowOf(run, workflow, "it has begun during this call, and has got the signal");
    return new RunHandle(session, run.runId, run.runUid);
  }

  async #versionOf(task: Task<never>, options: CallOptions): Promise<number> {
    const flags = { reuseVersion: true, keepLatest: isCopy(task), keepsAllLatest: task.repairable === true };
    const apply = () =>
      this.#applyAll(task, new Set(), { ...options, ...flags }).catch((error: unknown) => {
        if (!(error instanceof ApiError && error.code === "PERMISSION_DENIED")) throw error;
      });
    const version = this.#versions.get(task) ?? (await apply())?.version ?? 0;
    this.#versions.set(task, version);
    return version;
  }

  async #startRequest(what: AnyWorkflow | Task<never> | string, input: unknown, options: StartOptions) {
    const session = this.#session;
    const requestId = options.requestId || randomUUID();
    const trace = options.traceparent === undefined ? activeTrace() : { traceparent: options.traceparent };
    const payload = session.payload(input, requestId);
    const version =
      options.version || (typeof what !== "string" && isTask(what) ? await this.#versionOf(what, options) : 0);
    return {
      namespace: session.namespace,
      workflow: nameOfChild(what),
      workflowVersion: BigInt(version),
      runId: options.runId,
      requestId,
      input: payload,
      labels: options.labels,
      onConflict: choice(ConflictPolicy, "onConflict", options.onConflict),
      onReuse: choice(ReusePolicy, "onReuse", options.onReuse),
      minRevision: this.#revision,
      ...trace,
      principal: session.principal,
    };
  }

  /** Returns a handle of the run with this id. It makes no call. */
  run<Output = unknown>(runId: string): RunHandle<Output> {
    return new RunHandle(this.#session, runId);
  }

  /**
   * Yields runs, newest first, without their values and steps.
   *
   * @param filter as for `quorus runs list`, such as `status=failed started>2h`.
   */
  async *listRuns(filter = "", options: CallOptions = {}): AsyncGenerator<Run, void> {
    const session = this.#session;
    let pageToken = "";
    do {
      const request = { namespace: session.namespace, filter, pageToken };
      const page = await session.call(RunService.method.listRuns, request, options);
      for (const run of page.runs) yield await session.view(RunSchema, run, options);
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
  }

  /**
   * Calls any method of the API that has one answer. The request is sent as it is: nothing is filled in or encrypted.
   * A try that may have taken effect is repeated only with `idempotent`, the default for `Get...` and `List...`.
   *
   * @example
   * import { QueueService } from "quorus-sdk/api/queue";
   * const { queues } = await client.call(QueueService.method.listQueues, {});
   */
  call<I extends DescMessage, O extends DescMessage>(
    method: DescMethod & { methodKind: "unary"; input: I; output: O },
    request: MessageInitShape<I>,
    options: CallOptions & { idempotent?: boolean } = {},
  ): Promise<MessageShape<O>> {
    const { idempotent = /^(Get|List)/.test(method.name) } = options;
    return call<I, O>(this.#session.nodes, method, request, { ...this.#session.limits(options), idempotent });
  }

  /** @internal What `replay` needs. */
  checkWorkflows(filter: string): Promise<void> {
    return checkWorkflows(this.#session, filter);
  }

  /** Closes the connections. Calls and watches that have not ended fail. */
  close(): void {
    this.#session.nodes.close(new QuorusError("the client is closed"));
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

function checkWorkflowOf({ runId, workflow }: RunMessage, expected: string, effect: string): void {
  if (workflow === expected) return;
  const cause = `run \`${runId}\` belongs to the workflow \`${workflow}\`, not to \`${expected}\``;
  throw new ApiError("ALREADY_EXISTS", `${cause}; ${effect}. Use another id`, { reason: "RUN_OF_OTHER_WORKFLOW" });
}

/** Nodes read JSON as YAML, which refuses or converts some characters that JSON leaves as they are. */
function sourceOf(workflow: AnyWorkflow, namespace: string): string {
  const json = stringifyJson(workflow.toDefinition(namespace));
  return json.replace(/[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g, unicodeEscape);
}

function choice(values: Record<string, string | number>, option: string, word: string | undefined): number | undefined {
  if (word === undefined) return undefined;
  const value = values[word.toUpperCase()];
  if (typeof value !== "number") throw new ConfigurationError(`\`${word}\` is no value of ${option}`);
  return value;
}

/** Lines and columns mean nothing for a workflow that was built in code. */
function violationOf({ path, code, message, hint, line, column }: Problem, withPlace: boolean): Violation {
  const place = withPlace && line > 0 ? `${line}:${column}: ` : "";
  return { field: path, reason: code, description: `${place}${message}${hint && ` (${hint})`}` };
}
