/**
 * The client and the worker for Quorus. `quorus-sdk/testing` has tools for tests, and `quorus-sdk/api/*` has the
 * generated messages of the API.
 *
 * @packageDocumentation
 */

export {
  type Applied,
  Client,
  type ClientOptions,
  type SignalWithStartOptions,
  type StartOptions,
} from "./client/client.js";
export { AskFailedError, type ChangeOptions, type Logs, RunFailedError, RunHandle } from "./client/run-handle.js";
export type { CallOptions } from "./client/session.js";
export type {
  EventType,
  Failure,
  JournalEntry,
  LogLine,
  Run,
  RunEvent,
  RunStatus,
  StepState,
  StepStatus,
} from "./client/views.js";
export type { ConnectionOptions } from "./connection/settings.js";
export { ChildFailed, StepFailed, StepInterrupted } from "./durable/errors.js";
export type { Recorded } from "./durable/results.js";
export type { Duration, Moment, Time } from "./durable/time.js";
export { Encryption, type EncryptionOptions } from "./encryption.js";
export {
  ApiError,
  type Code,
  ConfigurationError,
  EncryptionError,
  InvalidValueError,
  QuorusError,
  UnavailableError,
  type Violation,
} from "./errors.js";
export { type Json, parseJson, type Serialized, stringifyJson } from "./json.js";
export type { Logger } from "./logger.js";
export { RawValue } from "./payload.js";
export type { Schema } from "./schema.js";
export type { SecretsOptions } from "./secrets/secrets.js";
export { VERSION } from "./version.js";
export type {
  Calls,
  ChildHandle,
  ChildOptions,
  Context,
  Received,
  ReceiveOptions,
  StepName,
} from "./worker/context.js";
export { type Cancellation, CancelledError, ReleasedError, TaskError, type TaskErrorOptions } from "./worker/errors.js";
export { type Child, type Handler, type Task, task, type TaskOptions, type Undo } from "./worker/task.js";
export { Worker, type WorkerOptions } from "./worker/worker.js";
export { expr, type Expression, type Ref, type Template, text } from "./workflow/expression.js";
export type {
  ForEachOptions,
  GroupOptions,
  RepeatOptions,
  Scope,
  Step,
  StepFields,
  StepOptions,
  TaskStepOptions,
  UseOptions,
} from "./workflow/scope.js";
export { Trigger, type TriggerOptions } from "./workflow/trigger.js";
export { StepTemplate, type StepTemplateOptions, Workflow, type WorkflowOptions } from "./workflow/workflow.js";
