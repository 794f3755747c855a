"""Calls a task function: with which arguments, and what its return or exception means."""

from __future__ import annotations

import asyncio
import inspect
import sys
import traceback
from collections.abc import Callable
from typing import Any

from quorus._errors import Cancelled, Released, TaskError
from quorus._values import Payload, convertible, decode, encode, name_of, resolve
from quorus._worker.context import AsyncContext, BaseContext, Context, current_context
from quorus._worker.job import Job, Reporter, Result
from quorus._worker.journal import Journal


class Handler:
    """A registered function. Its parameters are the input and the context; each may be left out."""

    def __init__(self, function: Callable[..., Any], *, process: bool = False) -> None:
        self.function = function
        self.process = process
        self.is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        name = name_of(function)
        if process and self.is_async:
            raise TypeError(f"{name} is async, but process=True is for blocking functions")
        if process and "<" in getattr(function, "__qualname__", ""):
            raise TypeError(f"with process=True, {name} must be at the top level of a module, for a child to import it")
        self._input_type: Any = Any
        self._arguments: list[str] = []
        for parameter in inspect.signature(function).parameters.values():
            self._add(parameter)

    def _add(self, parameter: inspect.Parameter) -> None:
        name = name_of(self.function)
        is_positional = parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD)
        is_needed = parameter.default is parameter.empty and (is_positional or parameter.kind is parameter.KEYWORD_ONLY)
        if is_positional and len(self._arguments) < 2:
            kind = resolve(parameter.annotation, self.function)
            expected = AsyncContext if self.is_async else Context
            if kind in (Context, AsyncContext) and kind is not expected:
                raise TypeError(f"the context of {name} is a quorus.{expected.__name__}; annotate it as one")
            is_context = kind in (expected, BaseContext) or (kind is Any and parameter.name in ("ctx", "context"))
            role = "context" if is_context else "input"
            if role not in self._arguments:
                self._arguments.append(role)
                if role == "input":
                    self._input_type = convertible(kind)
                return
        if is_needed:
            raise TypeError(
                f"{name} has the parameter `{parameter.name}`, but a task gets one input and `ctx`; "
                "put several values into a dataclass"
            )

    def run(self, job: Job, reporter: Reporter) -> Result:
        """Call a blocking function."""
        journal = Journal(job, reporter)
        context = Context(job, reporter, journal)
        try:
            return _output(self._call(job, context), journal)
        except BaseException as error:  # noqa: BLE001
            return _ending(journal.mistake or error, context)

    async def run_async(self, job: Job, reporter: Reporter) -> Result:
        """Call an ``async`` function."""
        journal = Journal(job, reporter)
        context = AsyncContext(job, reporter, journal)
        try:
            return _output(await self._call(job, context), journal)
        except BaseException as error:  # noqa: BLE001
            return _ending(journal.mistake or error, context)

    def _call(self, job: Job, context: BaseContext) -> Any:
        try:
            arguments = [
                context if role == "context" else decode(job.input, self._input_type) for role in self._arguments
            ]
        except ValueError as error:
            raise TaskError("InvalidInput", str(error), retryable=False, nothing_done=True) from None
        current_context.set(context)
        return self.function(*arguments)


def _output(value: object, journal: Journal) -> Payload:
    journal.check_complete()
    try:
        return encode(value)
    except (TypeError, ValueError, RecursionError) as error:
        raise TaskError("InvalidOutput", f"the output is not JSON: {error}", retryable=False) from None


def _ending(error: BaseException, context: BaseContext) -> Result:
    # An `asyncio.TaskGroup` wraps the exception of its task.
    if sys.version_info >= (3, 11):
        while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:  # noqa: F821
            error = error.exceptions[0]
    if isinstance(error, Released):
        return Released()
    if isinstance(error, Cancelled | asyncio.CancelledError):
        return Cancelled(nothing_done=isinstance(error, Cancelled) and error.nothing_done)
    if not isinstance(error, TaskError):
        # The first frames are those of this module.
        frames = error.__traceback__
        while frames and frames.tb_frame.f_globals is globals():
            frames = frames.tb_next
        context.log("".join(traceback.format_exception(type(error), error, frames)).rstrip())
        return TaskError(type(error).__name__, str(error))
    message, details = str(error.message), None
    try:
        details = None if error.details is None else encode(error.details)
    except (TypeError, ValueError, RecursionError) as unfit:
        message += f" (details left out: {unfit})"
    return TaskError(
        str(error.type),
        message,
        retryable=bool(error.retryable),
        nothing_done=bool(error.nothing_done),
        details=details,
        retry_after=error.retry_after,
    )
