"""The task ``TYPE.undo``. It is a durable function that undoes the recorded calls of a task, newest first."""

import asyncio
import functools
import inspect
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from quorus._durable import results
from quorus._durable.entries import NULL, Entry
from quorus._durable.journal import check_readable
from quorus._durable.marks import Mark, Origin
from quorus._errors import ConfigError, TaskError
from quorus._values import convertible, decode, name_of, resolve, signature
from quorus._worker.base_context import BaseContext
from quorus._worker.context import AsyncContext, Context
from quorus._worker.handler import Handler, is_async, is_context
from quorus._workflow.builder import undo_name


def undo_handler(functions: Sequence[Callable[..., object]], *, process: bool = False) -> Handler:
    """Return the handler that calls these undo functions."""
    if any(is_async(inspect.unwrap(function)) or is_async(function) for function in functions):
        return Handler(_Undo(functions).run_async)
    return Handler(_Undo(functions).run, process=process)


class _Undo:
    def __init__(self, functions: Sequence[Callable[..., object]]) -> None:
        self._functions: dict[str, Callable[..., object]] = {}
        for function in functions:
            if self._functions.setdefault(undo_name(function), function) != function:
                raise ConfigError(f"two undo functions have the name {undo_name(function)!r}")
            _parameters(function)

    def run(self, ctx: Context) -> None:
        def call(function: Callable[[], object]) -> None:
            function()

        for name, function in self._calls(ctx):
            ctx.step(name, call, function)

    async def run_async(self, ctx: AsyncContext) -> None:
        async def call(function: Callable[[], object]) -> None:
            if inspect.isawaitable(value := function() if is_async(function) else await asyncio.to_thread(function)):
                await value

        for name, function in self._calls(ctx):
            await ctx.step(name, call, function)

    def _calls(self, ctx: BaseContext) -> Iterator[tuple[str, Callable[[], object]]]:
        for entry in _to_undo(ctx._job.undo):
            if entry.undo not in self._functions:
                raise TaskError("UnknownUndo", f"this worker has no function `{entry.undo}` to undo `{entry.name}`")
            function = self._functions[entry.undo]
            yield f"undo {entry.name}", functools.partial(function, *_arguments(function, entry, ctx))


def _to_undo(entries: Sequence[Entry]) -> Iterator[Entry]:
    """Yield the calls that have a result and the steps that are in doubt, newest first."""
    seen = set()
    for entry in reversed(entries):
        # A child run that has failed was compensated by itself.
        if entry.failure or (entry.kind == "begin" and entry.child):
            continue
        mark = Mark.unpack(entry.fingerprint)
        # After a retry, a step begins again, and its arguments may differ.
        call = mark.branch if mark and mark.origin is Origin.MAIN else (entry.name, entry.call, entry.fingerprint)
        if entry.kind != "begin" or call not in seen:
            yield entry
        seen.add(call)


def _arguments(function: Callable[..., object], entry: Entry, ctx: BaseContext) -> Iterator[object]:
    value = entry.value or NULL
    check_readable(entry, ctx._job)
    # The output of a child run has no tags.
    read = results.restore if entry.kind == "step" else decode
    for role, kind in _parameters(function):
        if role == "result" and entry.kind == "begin":
            yield None
            continue
        try:
            yield read(value, kind) if role == "result" else decode(ctx._job.input, kind) if role else ctx
        except ValueError as error:
            raise TaskError("InvalidInput", f"the {role} for `{entry.undo}` does not fit: {error}") from None


def _parameters(function: Callable[..., object]) -> list[tuple[str, Any]]:
    """Return the role and the type of each parameter. The context has an empty role."""
    found, roles = [], ["result", "input"]
    for parameter in signature(function).parameters.values():
        is_positional = parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD)
        is_needed = parameter.default is parameter.empty and (is_positional or parameter.kind is parameter.KEYWORD_ONLY)
        kind = resolve(parameter.annotation, function) if is_positional else Any
        if is_positional and is_context(parameter, kind):
            found.append(("", kind))
        elif is_positional and roles and (is_needed or len(roles) == 2):
            found.append((roles.pop(0), convertible(kind)))
        elif is_needed:
            raise TypeError(
                f"{name_of(function)} has the parameter `{parameter.name}`, but an undo function gets the result of "
                "its step, the input of the task, and `ctx`"
            )
        else:
            break
    return found
