"""The program through which the conformance suite, game days and benches drive this library.

client/conformance/README.md describes its commands and tasks. It uses only the public interface.
"""

import argparse
import asyncio
import hashlib
import json
import os
import sys
import time
import uuid
from pathlib import Path
from typing import Any, NoReturn

from durable_calls import Order, register

import quorus
from quorus.testing import replay


def bench(value: quorus.Payload) -> quorus.Payload | None:
    """Return the input unparsed."""
    return value if value.data else None


def echo(value: Any) -> Any:
    """Return the input, after it was a Python value."""
    return value


def fail(order: Order) -> NoReturn:
    """Fail as the input says."""
    raise quorus.TaskError(order.type, order.message, retryable=order.retryable)


def reveal(order: Order, ctx: quorus.Context) -> dict[str, str]:
    """Put a secret into all that leaves an attempt."""
    order.note(order.secret)
    ctx.log(text := f"the secret is {order.secret}")
    ctx.checkpoint({"secret": order.secret})
    if order.fail:
        raise quorus.TaskError("Revealed", text)
    return {"secret": order.secret}


def hold(order: Order, ctx: quorus.Context) -> int:
    """Keep the lease until the scenario goes on."""
    order.note(f"begin {ctx.attempt}")
    try:
        order.wait(ctx)
    except quorus.Cancelled:
        order.note(f"stopped {ctx.attempt}")
        raise
    return ctx.attempt


async def block(order: Order, ctx: quorus.AsyncContext) -> int:
    """Block the event loop."""
    time.sleep(order.ms / 1000)
    await asyncio.sleep(0)
    return ctx.attempt


def steps(order: Order, ctx: quorus.Context) -> list[str]:
    """Wait between the second and the third of three durable steps."""
    results = [ctx.step(name, order.note, name) for name in ("one", "two")]
    order.note(f"waiting {ctx.attempt}")
    order.wait(ctx)
    return [*results, ctx.step("three", order.note, "three")]


class GameDay:
    """The task of game days, and the ledger in which it records what it does."""

    def __init__(self, worker: quorus.Worker, ledger: Path | None) -> None:
        self._worker = worker
        self._process = uuid.uuid4().hex
        self._ledger = os.open(ledger, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644) if ledger else None

    def work(self, value: Any, ctx: quorus.Context) -> dict[str, str]:
        """Execute ``chaos.work``."""
        self._write(ctx, "begin", input_sha256=digest(value))
        try:
            self._act(value or {}, ctx)
        except (quorus.TaskError, quorus.Cancelled, quorus.Released) as ending:
            outcomes: dict[type, str] = {quorus.Cancelled: "cancelled", quorus.Released: "released"}
            self._end(ctx, outcomes.get(type(ending), "failed"))
            raise
        output = {"of": digest(value)}
        self._end(ctx, "succeeded", output_sha256=digest(output))
        return output

    def _act(self, plan: dict[str, Any], ctx: quorus.Context) -> None:
        parts, effects = plan.get("effects", 0) + 1, 0
        try:
            for part in range(parts):
                if part:
                    ctx.raise_if_cancelled()
                    self._write(ctx, "effect")
                    effects += 1
                if plan.get("checkpoint") and part == parts // 2:
                    ctx.checkpoint({"part": part})
                ctx.progress()
                ctx.sleep(plan.get("ms", 0) / parts / 1000)
        except quorus.Cancelled:
            raise quorus.Cancelled(nothing_done=not effects and reason(ctx) != "lease_lost") from None
        if plan.get("release") and ctx.attempt == 1:
            raise quorus.Released
        is_planned = ctx.attempt <= plan.get("fail_attempts", 0)
        if is_planned or plan.get("fail_for_good"):
            nothing_done = plan.get("nothing_done", False)
            raise quorus.TaskError("Planned", "as the input says", retryable=is_planned, nothing_done=nothing_done)

    def _end(self, ctx: quorus.Context, outcome: str, **fields: str) -> None:
        if reason(ctx) == "lease_lost":
            outcome = "lost"
        elif reason(ctx) == "shutdown" and outcome == "cancelled":
            outcome = "released"
        self._write(ctx, "end", outcome=outcome, **fields)

    def _write(self, ctx: quorus.Context, event: str, **fields: str) -> None:
        if self._ledger is None:
            return
        entry = {
            "event": event,
            "namespace": ctx.namespace,
            "run_id": ctx.run_id,
            "run_uid": ctx.run_uid,
            "step": ctx.step_id,
            "attempt": ctx.attempt,
            "token": ctx.token,
            "worker": f"{self._worker.name}/{self._process}",
            "time_ms": time.time_ns() // 1_000_000,
            "mono_us": time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000,
        }
        os.write(self._ledger, json.dumps(entry | fields).encode() + b"\n")
        os.fsync(self._ledger)


def reason(ctx: quorus.Context) -> str | None:
    """Return why an attempt has to stop."""
    return ctx.cancellation.reason if ctx.cancellation else None


def digest(value: object) -> str:
    """Return the digest of a value, as the ledger has it."""
    text = json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return hashlib.sha256(text.encode()).hexdigest()


def work(arguments: argparse.Namespace, encryption: quorus.Encryption | None) -> None:
    """Execute tasks until SIGTERM."""
    name = os.environ.get("QUORUS_WORKER_NAME") or None
    worker = quorus.Worker(queues=arguments.queue, concurrency=arguments.concurrency, name=name, encryption=encryption)
    for function in (bench, echo, fail, reveal, hold, block, steps):
        worker.task(function)
    register(worker)
    worker.task("chaos.work")(GameDay(worker, arguments.ledger).work)
    worker.run()


def call(arguments: argparse.Namespace, client: quorus.Client) -> None:
    """Execute a command of the client."""
    match arguments.command:
        case "apply":
            client.apply(sys.stdin.buffer.read().decode())
        case "start":
            value = json.loads(sys.stdin.buffer.read())
            client.start(arguments.workflow, value, run_id=arguments.run_id, request_id=arguments.request_id)
        case "start-function":
            function, value = register(quorus.Worker()), json.loads(sys.stdin.buffer.read())
            timeout = arguments.timeout_ms
            workflow = quorus.Workflow.of(function, timeout=f"{timeout}ms") if timeout else function
            client.start(workflow, value, run_id=arguments.run_id)
        case "signal-with-start":
            given = json.loads(sys.stdin.buffer.read())
            signal = {"name": arguments.name, "value": given["value"], "signal_id": arguments.signal_id}
            client.signal_with_start(arguments.workflow, given["input"], run_id=arguments.run_id, **signal)
        case "ask":
            value = json.loads(sys.stdin.buffer.read())
            print(
                json.dumps({"reply": client.run(arguments.run_id).ask(arguments.name, value, id=arguments.signal_id)})
            )
        case "replay":
            try:
                replay(register(quorus.Worker()), client.run(arguments.run_id))
                print(json.dumps({"fits": True}))
            except AssertionError as error:
                print(json.dumps({"fits": False, "message": str(error)}))
        case "result":
            try:
                print(json.dumps({"status": "succeeded", "output": client.run(arguments.run_id).result()}))
            except quorus.RunFailed as error:
                failure = error.failure if error.run.status == "failed" else None
                why = {"type": failure.type, "message": failure.message} if failure else {}
                print(json.dumps({"status": error.run.status} | why))
        case "watch":
            for event in client.run(arguments.run_id).watch():
                print(event.sequence, flush=True)
        case "cancel":
            client.run(arguments.run_id).cancel()


def main() -> None:
    """Execute the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    worker = commands.add_parser("worker")
    worker.add_argument("--queue", default="chaos")
    worker.add_argument("--concurrency", type=int, default=16)
    worker.add_argument("--ledger", type=Path)
    commands.add_parser("apply")
    usages = {
        "start": "workflow run_id request_id",
        "start-function": "run_id timeout_ms?",
        "signal-with-start": "workflow run_id name signal_id",
        "ask": "run_id name signal_id?",
    }
    for name, usage in (usages | dict.fromkeys(("result", "watch", "cancel", "replay"), "run_id")).items():
        command = commands.add_parser(name)
        for word in usage.split():
            command.add_argument(word.removesuffix("?"), nargs="?" if word.endswith("?") else None)
    arguments = parser.parse_args()

    keys, fields = os.environ.get("QUORUS_ENCRYPTION_KEYS"), os.environ.get("QUORUS_ENCRYPT", "")
    encryption = quorus.Encryption.from_file(keys, fields=filter(None, fields.split(","))) if keys else None
    try:
        if arguments.command == "worker":
            work(arguments, encryption)
        else:
            with quorus.Client(encryption=encryption) as client:
                call(arguments, client)
    except (quorus.ApiError, quorus.AskFailed) as error:
        print(json.dumps({"error": error.reason if isinstance(error, quorus.ApiError) else str(error)}))
        sys.exit(str(error))


if __name__ == "__main__":
    main()
