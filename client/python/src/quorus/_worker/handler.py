"""Calls a task function: with which arguments, and what its return or exception means."""

from __future__ import annotations

import asyncio
import inspect
import sys
import traceback
from collections.abc import Callable, Sequence
from typing import Any

from quorus import _tracing
from quorus._durable.failures import failure_of
from quorus._durable.journal import AsyncJournal, BlockingJournal, Journal
from quorus._errors import Cancelled, Released, StepFailed, TaskError
from quorus._values import convertible, decode, encode, name_of, resolve
from quorus._worker.context import AsyncContext, BaseContext, Context, current_context
from quorus._worker.job import Job, Reporter, Result


class Handler:
    """A registered function. Its parameters are the input and the context; each may be left out.

    Attributes:
        undo: The names of the functions that may undo its steps.
    """

    def __init__(self, function: Callable[..., Any], *, process: bool = False, undo: Sequence[str] = ()) -> None:
        self.function = function
        self.process = process
        self.undo = undo
        parameters = inspect.signature(function).parameters.values()
        self._is_wrapped = (
            not process
            and not is_async(function)
            and is_async(inspect.unwrap(function))
            and all(resolve(one.annotation, function) is not Context for one in list(parameters)[:2])
        )
        self.is_async = self._is_wrapped or is_async(function)
        name = name_of(function)
        if process and self.is_async:
            raise TypeError(f"{name} is async, but process=True is for blocking functions")
        if process and "<" in getattr(function, "__qualname__", ""):
            raise TypeError(f"with process=True, {name} must be at the top level of a module, for a child to import it")
        self._input_type: Any = Any
        self._arguments: list[str] = []
        for parameter in parameters:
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
            role = "context" if is_context(parameter, kind) else "input"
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
        with _tracing.task_span(job.task):
            journal = BlockingJournal(job, reporter, self.undo)
            context = Context(job, reporter, journal)
            ended: Result | BaseException
            try:
                ended = _output(self.function(*self._prepare(job, context)), journal)
            except BaseException as error:  # noqa: BLE001
                ended = error
            journal.close()
            return _result(ended, journal, context)

    async def run_async(self, job: Job, reporter: Reporter) -> Result:
        """Call an ``async`` function."""
        with _tracing.task_span(job.task):
            journal = AsyncJournal(job, reporter, self.undo)
            context = AsyncContext(job, reporter, journal)
            ended: Result | BaseException
            try:
                arguments = self._prepare(job, context)
                # A blocking decorator may return the coroutine, or run it on an event loop of its own.
                call = self.function
                value = await asyncio.to_thread(call, *arguments) if self._is_wrapped else call(*arguments)
                ended = _output(await value if inspect.isawaitable(value) else value, journal)
            except BaseException as error:  # noqa: BLE001
                ended = error
            await journal.close()
            return _result(ended, journal, context)

    def _prepare(self, job: Job, context: BaseContext) -> list[Any]:
        try:
            arguments = [
                context if role == "context" else decode(job.input, self._input_type) for role in self._arguments
            ]
        except ValueError as error:
            raise TaskError("InvalidInput", str(error), retryable=False, nothing_done=True) from None
        current_context.set(context)
        return arguments


def is_async(function: Callable[..., Any]) -> bool:
    """True if a function, or the call of an object, is ``async``."""
    return any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))


def is_context(parameter: inspect.Parameter, kind: Any) -> bool:
    """True if a parameter with this type takes the context."""
    return kind in (Context, AsyncContext, BaseContext) or (kind is Any and parameter.name in ("ctx", "context"))


def _output(value: object, journal: Journal) -> Result:
    if inspect.iscoroutine(value):
        value.close()
        message = "the function has returned a coroutine: await it, or let its decorator use functools.wraps"
        raise TaskError("InvalidOutput", message, retryable=False)
    journal.returned()
    try:
        return encode(value)
    except (TypeError, ValueError, RecursionError) as error:
        raise TaskError("InvalidOutput", f"the output is not JSON: {error}", retryable=False) from None


def _result(ended: Result | BaseException, journal: Journal, context: BaseContext) -> Result:
    ended = journal.mistake or journal.suspension or ended
    if not isinstance(ended, BaseException):
        return ended
    result = _ending(ended, journal, context)
    # A step knows only about its own effect.
    if isinstance(result, TaskError | Cancelled) and journal.has_undo:
        result.nothing_done = False
    if isinstance(result, TaskError):
        _tracing.note_failure(context._job.mask.text(result.type))
    return result


def _ending(error: BaseException, journal: Journal, context: BaseContext) -> Result:
    # An `asyncio.TaskGroup` wraps the exception of its task.
    if sys.version_info >= (3, 11):
        while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:  # noqa: F821
            error = error.exceptions[0]
    if isinstance(error, Released):
        return Released()
    if isinstance(error, Cancelled | asyncio.CancelledError):
        return Cancelled(nothing_done=isinstance(error, Cancelled) and error.nothing_done)
    raised = error.__cause__ if isinstance(error, StepFailed) and error.__cause__ else error
    if not isinstance(raised, TaskError):
        # The first frames are those of this library.
        frames = raised.__traceback__
        while frames and frames.tb_frame.f_globals.get("__name__", "").startswith(("quorus.", "contextlib")):
            frames = frames.tb_next
        context.log("".join(traceback.format_exception(type(raised), raised, frames)).rstrip())
    failure = failure_of(error)
    failure.retryable &= not journal.is_recorded(error)
    return failure
