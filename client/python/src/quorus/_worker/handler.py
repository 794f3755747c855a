"""Calls a task function: with which arguments, and what its return or exception means."""

import asyncio
import inspect
import traceback
from collections.abc import Callable, Sequence
from typing import Any

from quorus import _tracing
from quorus._durable.async_journal import AsyncJournal
from quorus._durable.entries import Options
from quorus._durable.failures import failure_of, needs_other_code
from quorus._durable.journal import BlockingJournal, Journal
from quorus._errors import Cancelled, Continued, Mistake, Released, StepFailed, TaskError
from quorus._values import convertible, decode, encode, name_of, resolve, signature
from quorus._worker.base_context import BaseContext, current_context
from quorus._worker.context import AsyncContext, Context
from quorus._worker.job import Blocked, Job, Reporter, Result


class Handler:
    """A registered function. Its parameters are the input and the context; each may be left out.

    Attributes:
        undo: The names of the functions that may undo its steps.
    """

    def __init__(
        self,
        function: Callable[..., Any],
        *,
        process: bool = False,
        undo: Sequence[str] = (),
        options: Options | None = None,
    ) -> None:
        self.options = options or Options()
        self.function = function
        self.process = process
        self.undo = undo
        parameters = signature(function).parameters.values()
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

    @property
    def takes_input(self) -> bool:
        """True if the function has a parameter for the input."""
        return "input" in self._arguments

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
                ended = _raised(error, journal)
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
                ended = _raised(error, journal)
            await journal.close()
            return _result(ended, journal, context)

    def _prepare(self, job: Job, context: BaseContext) -> list[Any]:
        try:
            arguments = [
                context if role == "context" else decode(job.input, self._input_type) for role in self._arguments
            ]
        except ValueError as error:
            raise Mistake("InvalidInput", str(error), nothing_done=True) from None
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
        raise Mistake("InvalidOutput", message)
    journal.returned()
    try:
        return encode(value)
    except (TypeError, ValueError, RecursionError) as error:
        raise Mistake("InvalidOutput", f"the output is not JSON: {error}") from None


def _raised(error: BaseException, journal: Journal) -> BaseException:
    # An `asyncio.TaskGroup` wraps the exception of its task.
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    if isinstance(error, Continued):
        journal.returned()
    return error


def _result(ended: Result | BaseException, journal: Journal, context: BaseContext) -> Result:
    ended, job = journal.mistake or journal.suspension or ended, context._job
    if isinstance(ended, Continued) or not isinstance(ended, BaseException):
        return ended
    result = _ending(ended, journal, context)
    # A step knows only about its own effect.
    if isinstance(result, TaskError | Cancelled) and journal.has_undo:
        result.nothing_done = False
    if not isinstance(result, TaskError):
        return result
    _tracing.note_failure(job.mask.text(result.type))
    is_mistake = ended is journal.mistake or isinstance(ended, Mistake)
    if job.only_replays and (is_mistake or journal.lacks_calls):
        return Blocked(result)
    return Blocked(result) if job.options.repairable and (is_mistake or needs_other_code(ended)) else result


def _ending(error: BaseException, journal: Journal, context: BaseContext) -> Result:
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
        context._log("".join(traceback.format_exception(type(raised), raised, frames)).rstrip())
    failure = failure_of(error)
    failure.retryable &= not journal.is_recorded(error)
    return failure
