// Spans of OpenTelemetry, if the program has installed its API. Without that, each function here only calls its argument.

import { createRequire } from "node:module";
import type * as Api from "@opentelemetry/api";
import { VERSION } from "./version.js";

const TRACEPARENT = /^[\da-f]{2}-([\da-f]{32})-([\da-f]{16})-([\da-f]{2})/;

let loaded: typeof Api | false | undefined;

function load(): typeof Api | false {
  try {
    return (loaded ??= createRequire(import.meta.url)("@opentelemetry/api") as typeof Api);
  } catch {
    return (loaded = false);
  }
}

/** The W3C trace context of the active span. */
export function activeTrace(): { traceparent: string; tracestate: string } | undefined {
  const api = load();
  const span = api && api.trace.getSpanContext(api.context.active());
  if (!api || !span || !api.trace.isSpanContextValid(span)) return undefined;
  const traceparent = `00-${span.traceId}-${span.spanId}-${span.traceFlags.toString(16).padStart(2, "0")}`;
  return { traceparent, tracestate: span.traceState?.serialize() ?? "" };
}

interface Traced {
  readonly type: string;
  readonly traceparent: string;
  readonly tracestate: string;
  readonly workflow: string;
  readonly runId: string;
  readonly step: string;
  readonly attempt: number;
}

/** Executes an attempt in a span that continues the trace of its run. */
export function inTaskSpan<T extends { kind: string; failure?: { type: string } }>(
  task: Traced,
  execute: () => Promise<T>,
): Promise<T> {
  const api = load();
  if (!api) return execute();
  const [, traceId, spanId = "", flags = ""] = TRACEPARENT.exec(task.traceparent) ?? [];
  const traceState = task.tracestate ? api.createTraceState(task.tracestate) : undefined;
  const remote = traceId && { traceId, spanId, traceFlags: parseInt(flags, 16), traceState, isRemote: true };
  const parent = remote ? api.trace.setSpanContext(api.ROOT_CONTEXT, remote) : api.ROOT_CONTEXT;
  const attributes = {
    "quorus.workflow": task.workflow,
    "quorus.run_id": task.runId,
    "quorus.step": task.step,
    "quorus.attempt": task.attempt,
  };
  const options = { kind: api.SpanKind.CONSUMER, attributes };
  return api.trace.getTracer("quorus-sdk", VERSION).startActiveSpan(task.type, options, parent, async (span) => {
    try {
      const outcome = await execute();
      span.setAttribute("quorus.outcome", outcome.kind);
      if (outcome.failure) span.setStatus({ code: api.SpanStatusCode.ERROR, message: outcome.failure.type });
      return outcome;
    } finally {
      span.end();
    }
  });
}

/** Executes a step of a function in a span. An error may have a secret, so the span has nothing of it. */
export function inStepSpan(name: string, execute: () => unknown): unknown {
  const api = load();
  if (!api) return execute();
  return api.trace.getTracer("quorus-sdk", VERSION).startActiveSpan(name, async (span) => {
    try {
      return await execute();
    } catch (error) {
      span.setStatus({ code: api.SpanStatusCode.ERROR });
      throw error;
    } finally {
      span.end();
    }
  });
}
