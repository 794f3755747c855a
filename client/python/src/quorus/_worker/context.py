"""What a task function gets beside its input."""

from __future__ import annotations

import asyncio
import copy
import inspect
import logging
import math
import re
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from datetime import datetime, timedelta, timezone
from typing import Any, ParamSpec, TypeVar, overload

from typing_extensions import Self

from quorus._durable import results, waits
from quorus._durable.entries import NULL, Entry, Wait
from quorus._durable.journal import AsyncJournal, BlockingJournal, Journal
from quorus._durable.matching import Call
from quorus._durable.waits import Signal
from quorus._errors import Cancelled, CheckpointRefused
from quorus._values import Payload, decode, encode, name_of
from quorus._worker.job import Cancellation, Job, Reporter
from quorus._workflow.builder import Child, child_name, undo_name

P = ParamSpec("P")
T = TypeVar("T")

current_context: ContextVar[BaseContext | None] = ContextVar("quorus_context", default=None)


class BaseContext:
    """What :class:`Context` and :class:`AsyncContext` have in common.

    Attributes:
        step_id: The step of the workflow that this task is for.
        attempt: 1 for the first.
        idempotency_key: The same for every attempt of this step, until a person retries or restarts it. Send it to
            services that recognise repeated requests.
        token: Higher for each later attempt. A database can refuse lower ones, whose worker has lost its lease.
        in_doubt: True if an earlier attempt may have had an effect, or may still have one.
        traceparent: The W3C trace context to pass on. May be empty, like ``tracestate``.
    """

    def __init__(self, job: Job, reporter: Reporter, journal: Journal) -> None:
        self._job = job
        self._reporter = reporter
        self._journal = journal
        self._undo = ""
        task = job.task
        self.namespace: str = task.namespace
        self.workflow: str = task.workflow
        self.run_id: str = task.run_id
        self.run_uid: str = task.run_uid
        self.step_id: str = task.step
        self.attempt: int = task.attempt
        self.idempotency_key: str = task.idempotency_key
        self.token: int = task.token
        self.in_doubt: bool = task.in_doubt
        self.traceparent: str = task.traceparent
        self.tracestate: str = task.tracestate

    def __repr__(self) -> str:
        return f"<{type(self).__name__} run={self.run_id!r} step={self.step_id!r} attempt={self.attempt}>"

    @property
    def labels(self) -> Mapping[str, str]:
        """The labels of the step."""
        return dict(self._job.task.labels)

    @property
    def cancellation(self) -> Cancellation | None:
        """The request to stop, or ``None`` while the attempt may go on."""
        return self._reporter.cancellation()

    def raise_if_cancelled(self) -> None:
        """Raise :class:`Cancelled` if the attempt was told to stop."""
        if self.cancellation:
            raise Cancelled

    @overload
    def last_checkpoint(self, type: type[T]) -> T | None: ...
    @overload
    def last_checkpoint(self, type: Any = Any) -> Any: ...
    def last_checkpoint(self, type: Any = Any) -> Any:
        """Return the last checkpoint of an earlier attempt, converted to ``type``.

        ``None`` if there is none, or if it does not fit the type. A line in the step's log then says so.
        """
        if self._job.checkpoint is None:
            return None
        try:
            return decode(self._job.checkpoint, type)
        except ValueError as error:
            self.log(f"the last checkpoint is not used: {error}")
            return None

    def log(self, text: object) -> None:
        """Write to the step's log, which ``quorus runs logs`` shows. Secrets and decrypted inputs are masked."""
        for line in re.split(r"\r?\n", self._job.mask.text(str(text))):
            self._reporter.log(line)

    def progress(self) -> None:
        """Report progress. Only steps with a ``heartbeat_timeout`` need this: leases are renewed without it."""
        self._reporter.progress()

    def add_usage(self, unit: str, amount: float) -> None:
        """Add to what the attempt has used, for budgets and costs: ``add_usage("usd", 0.25)``."""
        if not (re.fullmatch("[!-~]{1,200}", unit) and 0 <= amount < math.inf):
            self.log(f"{unit}={amount} is not counted as usage, expected a word in ASCII and an amount from 0")
        elif amount:
            self._reporter.add_usage(self._job.mask.text(unit), float(amount))

    def with_undo(self, undo: Callable[..., object]) -> Self:
        """Return a context whose steps and child runs are undone by a function if the run fails or is cancelled.

        The task declares the function: ``@worker.task(undo=[release])``. It gets the result of the step, and may also
        take the input of the task and the context. A step without a result is not undone; see :meth:`Context.add_undo`.

        Example:
            >>> stock = ctx.with_undo(release).step("reserve", reserve, order)
        """
        context = copy.copy(self)
        context._undo = undo_name(undo)
        return context

    def _step(self, name: str, function: Callable[..., object], args: object, kwargs: object) -> tuple[Call, Any]:
        if not isinstance(name, str):
            raise TypeError("a step needs a name before its function: ctx.step('reserve', reserve, order)")
        try:
            kind = results.recordable_type(function)
        except TypeError as error:
            self._journal.fail("InvalidStep", f"the step `{name}` is not called: {error}")
        return self._journal.make("step", name, (args, kwargs, function), self._undo), kind

    def _result(self, entry: Entry, kind: Any) -> Any:
        """Return a result as it is recorded, so that each attempt gets the same value."""
        try:
            return results.restore(entry.value or NULL, kind)
        except ValueError as error:
            message = f"the result of the step `{entry.name}` does not fit its annotation: {error}"
            self._journal.fail("InvalidStep", message)

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self._reporter.now(), timezone.utc)

    def _wait(self, time: waits.Time) -> Call:
        return self._timed("wait", waits.timed(time))

    def _receive(self, names: str | Sequence[str], timeout: waits.Time | None) -> Call:
        wait = waits.for_signals(names, timeout)
        return self._timed(", ".join(wait.signals), wait)

    def _timed(self, name: str, wait: Wait) -> Call:
        if waits.is_too_late(wait, self._reporter.now()):
            self._journal.fail("InvalidStep", "a wait can't end after the year 9999")
        return self._journal.make("wait", name, (), wait=wait)

    def _child(self, workflow: Child, input: object) -> Call:
        wait = Wait(child=child_name(workflow), child_input=None if input is None else encode(input))
        if wait.child_input and self._job.mask.payload(wait.child_input) != wait.child_input:
            remedy = "the child's definition must name the secret itself"
            self._journal.fail("InvalidStep", f"the input of the child `{wait.child}` has a secret; {remedy}")
        return self._journal.make("wait", wait.child, [input], self._undo, wait)

    def _publish(self, name: str, value: object) -> tuple[Call, Callable[[], Payload]]:
        if not name:
            raise ValueError("a published value needs a name")
        payload = self._job.mask.payload(encode(value))
        return self._journal.make("publish", name, ()), lambda: payload

    def _store(self, value: object) -> Future[None]:
        self._journal.note_own_checkpoint()
        try:
            payload = encode(value)
        except (TypeError, ValueError) as error:
            raise CheckpointRefused(f"the checkpoint is not JSON: {error}") from None
        return self._reporter.store(self._job.mask.payload(payload))


class Context(BaseContext):
    """The attempt that a blocking function executes.

    Nothing can stop a thread. So a long function calls :meth:`sleep`, :meth:`step` or :meth:`raise_if_cancelled`.
    """

    _journal: BlockingJournal

    def sleep(self, seconds: float) -> None:
        """Sleep in this attempt, but raise :class:`Cancelled` as soon as it is told to stop."""
        self._reporter.stop_event().wait(seconds)
        self.raise_if_cancelled()

    def checkpoint(self, value: object) -> None:
        """Store a value for the next attempt, and return when a majority of the replicas has it.

        Raises:
            CheckpointRefused: It is not JSON, or has more than 2 MiB.
            Cancelled: The lease has ended.
        """
        self._store(value).result()

    def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call a function and record its result, unless an earlier attempt has recorded it.

        Each attempt must make the same calls in the same order. The result is stored as JSON, and converted back to
        the return annotation of the function. A worker can die between the call and its record, so a function is
        called at least once, not exactly once. Several threads may call steps at a time.

        Raises:
            StepFailed: The function has raised. That is recorded if the task goes on with another call, or returns.
            TaskError: ``StepOrderChanged`` if an earlier attempt has recorded another name at this position.
            Cancelled: The attempt was told to stop, so the function was not called.
        """
        unfit = f"{name_of(function)} is async, so only an async task can call it as a step"
        if inspect.iscoroutinefunction(function):
            raise TypeError(unfit)
        call, kind = self._step(name, function, args, kwargs)

        def execute() -> Payload:
            if inspect.iscoroutine(value := function(*args, **kwargs)):
                value.close()
                self._journal.fail("InvalidStep", unfit)
            return self._journal.recorded(call, value, kind)

        recorded: T = self._result(self._journal.result(call, execute), kind)
        return recorded

    def add_undo(self, name: str, undo: Callable[..., object], value: object = None) -> None:
        """Record how the step ``name`` is undone, before it begins. That also holds if it fails or its worker dies.

        ``undo`` is a function as for :meth:`with_undo`, but gets ``value``. The step may have had no effect.

        Example:
            >>> ctx.add_undo("charge", refund, key)
            >>> ctx.step("charge", charge, cents, key)
        """
        self.with_undo(undo).step(f"begin {name}", lambda given: given, value)

    def now(self) -> datetime:
        """Return the current time in UTC. It is recorded as a step, so each attempt gets the same one."""
        return self.step("now", self._now)

    def wait(self, time: float | timedelta | datetime) -> None:
        """Wait for some seconds, for a duration, or until a time with a time zone.

        The attempt ends, and the task holds no slot. A later attempt runs the function again, and continues here.
        """
        self._journal.result(self._wait(time))

    def receive(
        self, names: str | Sequence[str], timeout: float | timedelta | datetime | None = None, *, type: Any = Any
    ) -> Signal | None:
        """Wait like :meth:`wait` for the oldest signal with one of the names. ``None`` at the timeout.

        Raises:
            ValueError: The value of the signal does not fit ``type``. The signal is used up.
        """
        return waits.signal_in(self._journal.result(self._receive(names, timeout)), type)

    @overload
    def child(self, workflow: Child, input: object = None, *, type: type[T]) -> T: ...
    @overload
    def child(self, workflow: Child, input: object = None, *, type: Any = Any) -> Any: ...
    def child(self, workflow: Child, input: object = None, *, type: Any = Any) -> Any:
        """Start a run of one of the task's ``children``, wait like :meth:`wait`, and return its output as ``type``.

        Raises:
            ChildFailed: The run did not succeed.
        """
        return waits.output_in(self._journal.result(self._child(workflow, input)), type)

    def publish(self, name: str, value: object) -> None:
        """Store a value that callers read with ``run.state(name)`` and ``run.follow(name)``."""
        self._journal.result(*self._publish(name, value))


class AsyncContext(BaseContext):
    """The attempt that an ``async`` function executes.

    If the attempt has to stop, or ends because the function waits, its ``await`` raises ``CancelledError``.
    """

    _journal: AsyncJournal

    async def checkpoint(self, value: object) -> None:
        """See :meth:`Context.checkpoint`."""
        await asyncio.wrap_future(self._store(value))

    @overload
    def step(
        self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, T]: ...
    @overload
    def step(
        self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, T]: ...
    def step(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        """See :meth:`Context.step`. The function may be ``async``; another one runs on the event loop.

        The step begins when it is awaited, and ``asyncio.gather`` runs several at a time. It is cancelled with the
        code that awaits it, unless it has an undo.
        """
        call, kind = self._step(name, function, args, kwargs)

        async def execute() -> Payload:
            value = function(*args, **kwargs)
            return self._journal.recorded(call, await value if inspect.isawaitable(value) else value, kind)

        return self._await(call, lambda entry: self._result(entry, kind), execute)

    def add_undo(self, name: str, undo: Callable[..., object], value: object = None) -> Coroutine[Any, Any, object]:
        """See :meth:`Context.add_undo`."""
        return self.with_undo(undo).step(f"begin {name}", lambda given: given, value)

    def now(self) -> Coroutine[Any, Any, datetime]:
        """See :meth:`Context.now`."""
        return self.step("now", self._now)

    def wait(self, time: float | timedelta | datetime) -> Coroutine[Any, Any, None]:
        """See :meth:`Context.wait`."""
        return self._await(self._wait(time), lambda _: None)

    def receive(
        self, names: str | Sequence[str], timeout: float | timedelta | datetime | None = None, *, type: Any = Any
    ) -> Coroutine[Any, Any, Signal | None]:
        """See :meth:`Context.receive`."""
        return self._await(self._receive(names, timeout), lambda entry: waits.signal_in(entry, type))

    @overload
    def child(self, workflow: Child, input: object = None, *, type: type[T]) -> Coroutine[Any, Any, T]: ...
    @overload
    def child(self, workflow: Child, input: object = None, *, type: Any = Any) -> Coroutine[Any, Any, Any]: ...
    def child(self, workflow: Child, input: object = None, *, type: Any = Any) -> Coroutine[Any, Any, Any]:
        """See :meth:`Context.child`."""
        return self._await(self._child(workflow, input), lambda entry: waits.output_in(entry, type))

    def publish(self, name: str, value: object) -> Coroutine[Any, Any, None]:
        """See :meth:`Context.publish`."""
        call, execute = self._publish(name, value)
        return self._await(call, lambda _: None, execute)

    async def _await(self, call: Call, read: Callable[[Entry], T], execute: Callable[[], Any] | None = None) -> T:
        return read(await self._journal.result(call, execute))


class LogHandler(logging.Handler):
    """Copies what task functions log with ``logging`` to the logs of their steps.

    Example:
        >>> logging.getLogger().addHandler(quorus.LogHandler())
    """

    def emit(self, record: logging.LogRecord) -> None:
        """Write a record to the log of the attempt that has made it, if one has."""
        context = current_context.get()
        # The library's own records may be made under the worker's lock.
        if context is not None and record.name.partition(".")[0] not in ("quorus", "grpc"):
            try:
                context.log(self.format(record))
            except Exception:  # noqa: BLE001
                self.handleError(record)
