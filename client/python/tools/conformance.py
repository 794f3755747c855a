"""The program through which the conformance suite, game days and benches drive this library.

client/conformance/README.md describes its commands and tasks. It uses only the public interface.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import hashlib
import json
import os
import sys
import time
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn

import quorus

POLL_EVERY = 0.05


@dataclass
class Order:
    """The input of the tasks of the scenarios. Each reads some of the fields."""

    notes: str = ""
    until: str = ""
    secret: str = ""
    fail: bool = False
    type: str = ""
    message: str = ""
    retryable: bool = True
    ms: int = 0
    calls: Sequence[dict[str, Any]] = ()

    def note(self, line: str) -> str:
        """Append a line to the notes, and return it."""
        if self.notes:
            with Path(self.notes).open("a", encoding="utf-8") as notes:
                notes.write(f"{line}\n")
        return line

    def wait(self, ctx: quorus.Context) -> None:
        """Wait until the file ``until`` exists."""
        while not Path(self.until).exists():
            ctx.sleep(POLL_EVERY)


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


def release(result: Any, order: Order) -> None:
    """Undo a step of ``durable``."""
    order.note(f"undo {result}")


def durable(order: Order, ctx: quorus.Context) -> list[Any]:
    """Make the calls that the input lists, and return their results."""
    return [make_call(call, order, ctx) for call in order.calls]


def make_call(call: dict[str, Any], order: Order, ctx: quorus.Context) -> Any:
    """Make one call of ``durable``."""

    def step() -> str:
        name = order.note(call["step"])
        while "until" in call and not Path(call["until"]).exists():
            time.sleep(POLL_EVERY)
        return base64.b64encode(os.urandom(call["bytes"])).decode()[: call["bytes"]] if "bytes" in call else name

    if "step" in call:
        if call.get("add_undo"):
            ctx.add_undo(call["step"], release, call["step"])
        result = (ctx.with_undo(release) if call.get("undo") else ctx).step(call["step"], step)
        return None if "bytes" in call else result
    if "receive" in call:
        signal = ctx.receive(call["receive"], call["ms"] / 1000 if "ms" in call else None)
        return signal and {"name": signal.name, "value": signal.value}
    if "child" in call:
        try:
            return ctx.child(call["child"], call.get("input"))
        except quorus.ChildFailed as error:
            return {"failed": error.type}
    if "wait" in call:
        ctx.wait(call["wait"] / 1000)
    elif "publish" in call:
        ctx.publish(call["publish"], call.get("value"))
    else:
        order.note(f"holding {ctx.attempt}")
        Order(until=call["hold"]).wait(ctx)
    return None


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
    worker.task(undo=[release], children=["conformance-child"])(durable)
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
    start = commands.add_parser("start")
    for name in ("workflow", "run_id", "request_id"):
        start.add_argument(name)
    for name in ("result", "watch", "cancel"):
        commands.add_parser(name).add_argument("run_id")
    arguments = parser.parse_args()

    keys, fields = os.environ.get("QUORUS_ENCRYPTION_KEYS"), os.environ.get("QUORUS_ENCRYPT", "")
    encryption = quorus.Encryption.from_file(keys, fields=filter(None, fields.split(","))) if keys else None
    try:
        if arguments.command == "worker":
            work(arguments, encryption)
        else:
            with quorus.Client(encryption=encryption) as client:
                call(arguments, client)
    except quorus.ApiError as error:
        print(json.dumps({"error": error.reason}))
        sys.exit(str(error))


if __name__ == "__main__":
    main()
