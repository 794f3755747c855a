import { create, toBinary } from "@bufbuild/protobuf";
import { type Limits, Tries } from "../connection/call.js";
import type { Endpoint, Stream } from "../connection/endpoint.js";
import type { Nodes } from "../connection/nodes.js";
import { QuorusError } from "../errors.js";
import { RunStatus } from "../gen/quorus/v1/common_pb.js";
import { RunService, type WatchRunRequest, WatchRunRequestSchema } from "../gen/quorus/v1/run_pb.js";
import type { WatchRunResponse } from "../gen/quorus/v1/run_pb.js";

const FINAL = new Set([RunStatus.SUCCEEDED, RunStatus.FAILED, RunStatus.CANCELLED, RunStatus.TERMINATED]);
/** A stream that stayed open for this long counts as an answer, even if the run had no news. */
const SETTLED_MS = 2000;
/** Nodes send a part in 20 s, and a proxy keeps the stream of a frozen node open. */
const QUIET_MAX_MS = 30_000;

type Request = Pick<WatchRunRequest, "namespace" | "runId" | "runUid" | "fromSequence" | "wholeRun">;

/**
 * Watches a run until its end. After a failure, the stream is opened again after the last event, so each event comes
 * once and in order. `limits.timeoutMs` is the longest time without any node.
 */
export async function* watchRun(nodes: Nodes, first: Request, limits: Limits): AsyncGenerator<WatchRunResponse> {
  const request = create(WatchRunRequestSchema, { ...first, keepAlive: true });
  using tries = new Tries(nodes, limits);
  await tries.begin();
  for (;;) {
    let stream: Stream<WatchRunResponse> | undefined;
    let openedAt = Infinity;
    const cancel = () => stream?.call.cancel();

    const open = async (node: Endpoint, signal: AbortSignal): Promise<void> => {
      const { call, ended } = (stream = await node.stream(RunService.method.watchRun));
      signal.throwIfAborted();
      signal.addEventListener("abort", cancel);
      const timer = setTimeout(cancel, tries.timeForTry());
      call.end(toBinary(WatchRunRequestSchema, request));
      const error = await Promise.race([ended, new Promise<void>((resolve) => call.once("metadata", () => resolve()))]);
      clearTimeout(timer);
      if (error) throw error;
    };

    tries.signal.addEventListener("abort", cancel);
    try {
      await tries.attempt(open);
      openedAt = performance.now();
      for await (const item of items(stream!)) {
        tries.signal.throwIfAborted();
        item.events = item.events.filter((event) => event.sequence >= request.fromSequence);
        const last = item.events.at(-1);
        if (last) request.fromSequence = last.sequence + 1n;
        tries.answered(last !== undefined);
        const { run } = item;
        if (!run && !last) continue;
        if (run) {
          request.runUid ||= run.runUid;
          if (run.runUid !== request.runUid) {
            throw new QuorusError(`run \`${run.runId}\` has been replaced by another run with the same id`);
          }
        }
        yield item;
        if (run && FINAL.has(run.status) && request.fromSequence > run.sequence) return;
      }
      throw await stream!.ended;
    } catch (error) {
      if (performance.now() - openedAt >= SETTLED_MS) tries.answered(true);
      await tries.failed(error);
    } finally {
      tries.signal.removeEventListener("abort", cancel);
      cancel();
    }
  }
}

async function* items({ call }: Stream<WatchRunResponse>): AsyncGenerator<WatchRunResponse> {
  let quiet: NodeJS.Timeout | undefined;
  try {
    // The first part may be large, and has no time limit.
    for await (const item of call) {
      clearTimeout(quiet);
      yield item;
      quiet = setTimeout(() => call.cancel(), QUIET_MAX_MS);
    }
  } catch {
    // `Stream.ended` has the decoded error.
  } finally {
    clearTimeout(quiet);
  }
}
