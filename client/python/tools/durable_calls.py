"""The durable functions of the conformance program, which make the calls that their input lists."""

import asyncio
import base64
import json
import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import quorus

POLL_EVERY = 0.05

Call = dict[str, Any]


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
    calls: Sequence[Call] = ()
    code: str = ""
    undone_key: bool = False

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


def register(worker: quorus.Worker) -> Callable[..., object]:
    """Register both types of task, and return the function of ``durable``."""
    functions = []
    for name in ("durable", "durable.repairable"):

        async def durable(order: Order, ctx: quorus.AsyncContext) -> list[Any]:
            return await Code(order, ctx).each(json.loads(Path(order.code).read_text()) if order.code else order.calls)

        is_safe = (name == "durable") == ("QUORUS_SWAP_OPTIONS" in os.environ)
        task = worker.task(name, undo=[release], children=["conformance-child"], repairable=is_safe, tidy_up=is_safe)
        functions.append(task(durable))
    return functions[0]


def release(result: Any, order: Order, ctx: quorus.BaseContext) -> None:
    """Undo a step or a child run."""
    order.note(f"undo {'null' if result is None else result}")
    if order.undone_key:
        order.note(f"keyed-undo {ctx.undone_key}")


async def exists(file: str) -> None:
    """Wait for a file."""
    while not Path(file).exists():
        await asyncio.sleep(POLL_EVERY)


class Code:
    """Makes the calls of one attempt."""

    def __init__(self, order: Order, ctx: quorus.AsyncContext) -> None:
        self._order, self._ctx = order, ctx
        self._handles: dict[str, quorus.AsyncChildHandle[Any]] = {}

    async def each(self, calls: Sequence[Call]) -> list[Any]:
        """Make calls one after another, and return their results."""
        return [await self._make(call) for call in calls]

    async def _make(self, call: Call) -> Any:
        ctx = self._ctx.with_undo(release) if call.get("undo") else self._ctx
        match call:
            case {"step": name}:
                return await self._step(name, call, ctx)
            case {"wait": ms}:
                await ctx.wait(ms / 1000)
            case {"receive": names}:
                return await self._receive(names, call)
            case {"publish": name}:
                await ctx.publish(name, call.get("value"))
            case {"child": workflow}:
                return await self._output(ctx.child(workflow, call.get("input")), call)
            case {"start": workflow, "as": handle}:
                self._handles[handle] = ctx.start_child(workflow, call.get("input"))
            case {"join": handle}:
                return await self._output(self._handles[handle], call)
            case {"cancel": handle}:
                self._handles[handle].cancel()
            case {"patched": name}:
                return await self.each(call["then" if ctx.patched(name) else "else"])
            case {"continue": rounds}:
                if ctx.round < rounds:
                    order = self._order
                    ctx.continue_with({"notes": order.notes, "calls": call["then"]} if "then" in call else order)
            case {"all": calls}:
                return await asyncio.gather(*map(self._make, calls))
            case {"race": calls}:
                return await self._race(calls)
            case {"repeat": times, "calls": calls}:
                for _ in range(times):
                    await self.each(calls)
            case {"try": calls, "finally": last}:
                try:
                    return await self.each(calls)
                finally:
                    await self.each(last)
            case {"raise": "task"}:
                raise quorus.TaskError("Declined", "as the input says", retryable=False)
            case {"usage": amount}:
                ctx.add_usage("usd", amount)
            case {"log": text}:
                ctx.log(text)
            case {"hold": file}:
                self._order.note(f"holding {ctx.attempt}")
                await exists(file)
            case _:
                raise TypeError(f"a mistake of the code: {call}")
        return None

    async def _step(self, name: str, call: Call, ctx: quorus.AsyncContext) -> Any:
        order = self._order

        async def step() -> str:
            order.note(f"{name} {ctx.idempotency_key}" if call.get("key") else name)
            if "until" in call:
                await exists(call["until"])
            if "fails" in call and Path(order.notes).read_text().splitlines().count(name) <= call["fails"]:
                raise quorus.TaskError("Passing", "as the input says")
            if call.get("bug"):
                raise TypeError("a mistake of the step")
            return base64.b64encode(os.urandom(call["bytes"])).decode()[: call["bytes"]] if "bytes" in call else name

        if call.get("add_undo"):
            await ctx.add_undo(name, release, name)
        try:
            result = await (ctx.at_most_once() if call.get("once") else ctx).step(name, step)
        except quorus.StepInterrupted as error:
            return {"failed": error.type}
        return None if "bytes" in call else result

    async def _receive(self, names: list[str], call: Call) -> Any:
        ctx, timeout = self._ctx, call["ms"] / 1000 if "ms" in call else None
        signal = await ctx.receive(names, timeout, type=int if call.get("integer") else Any)
        if signal is None:
            return None
        if call.get("note"):
            await ctx.step("got", self._order.note, f"got {json.dumps(signal.value, separators=(',', ':'))}")
        if call.get("reply") == "error":
            await ctx.reply(signal, error=quorus.TaskError("Refused", "as the input says"))
        elif call.get("reply"):
            await ctx.reply(signal, {"got": signal.value})
        return {"name": signal.name, "value": signal.value}

    async def _output(self, child: Awaitable[Any], call: Call) -> Any:
        try:
            return await child
        except quorus.ChildFailed as error:
            if call.get("uncaught"):
                raise
            return {"failed": error.type}

    async def _race(self, calls: Sequence[Call]) -> dict[str, Any]:
        tasks = [asyncio.create_task(self._make(call)) for call in calls]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
        winner = min(map(tasks.index, done))
        return {"winner": winner, "value": tasks[winner].result()}
