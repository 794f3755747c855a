"""What a task function gets beside its input."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from datetime import datetime, timedelta
from typing import Any, overload

from quorus._durable import waits
from quorus._durable.async_journal import AsyncJournal
from quorus._durable.entries import Entry
from quorus._durable.handles import AsyncChildHandle, ChildHandle
from quorus._durable.journal import BlockingJournal
from quorus._durable.matching import Call
from quorus._durable.waits import Signal
from quorus._errors import TaskError
from quorus._values import Payload, name_of
from quorus._worker.base_context import BaseContext, same
from quorus._workflow.builder import Child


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

    def step[**P, T](self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call a function and record its result, unless an earlier attempt has recorded it.

        Each attempt must make the same calls in the same order. The result is stored as JSON, and converted back to
        the return annotation of the function. A worker can die between the call and its record, so a function is
        called at least once, not exactly once. Several threads may call steps at a time.

        Raises:
            StepInterrupted: See :meth:`at_most_once`.
            StepFailed: The function has raised. That is recorded if the task goes on with another call, or returns.
            TaskError: ``StepOrderChanged`` if an earlier attempt has recorded another name at this position.
            Cancelled: The attempt was told to stop, so the function was not called.
        """
        unfit = f"{name_of(function)} is async, so only an async task can call it as a step"
        if inspect.iscoroutinefunction(function):
            raise TypeError(unfit)
        call, kind = self._step(name, function, args, kwargs)

        def execute() -> Payload:
            self._journal.check_not_interrupted(call)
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
        self.with_undo(undo).step(f"begin {name}", same, value)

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
            ValueError: The value of the signal does not fit ``type``. The signal is used up. A repairable function
                does not get such a signal, and goes on waiting.
        """
        call = self._receive(waits.for_signals(names, timeout))
        while refusal := self._refusal(entry := self._journal.result(call), type):
            self._journal.result(*refusal)
            call = self._receive_again(call, entry)
        return waits.signal_in(entry, type)

    def reply(self, signal: Signal | str, value: object = None, *, error: TaskError | None = None) -> None:
        """Answer ``run.ask`` with a value, or with the type and message of an error. ``signal`` may be its id."""
        self._journal.result(*self._reply(signal, value, error))

    @overload
    def child[T](self, workflow: Child, input: object = None, *, type: type[T]) -> T: ...
    @overload
    def child(self, workflow: Child, input: object = None, *, type: Any = Any) -> Any: ...
    def child(self, workflow: Child, input: object = None, *, type: Any = Any) -> Any:
        """Start a run of one of the task's ``children``, wait like :meth:`wait`, and return its output as ``type``.

        Raises:
            ChildFailed: The run did not succeed.
        """
        return self._journal.output_in(self._journal.result(self._child(workflow, input)), type)

    @overload
    def start_child[T](self, workflow: Child, input: object = None, *, type: type[T]) -> ChildHandle[T]: ...
    @overload
    def start_child(self, workflow: Child, input: object = None, *, type: Any = Any) -> ChildHandle[Any]: ...
    def start_child(self, workflow: Child, input: object = None, *, type: Any = Any) -> ChildHandle[Any]:
        """Start a run as :meth:`child` does, and return at once. The run is cancelled when the function ends."""
        return ChildHandle(self._journal, self._child(workflow, input, is_started=True), type)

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
    def step[**P, T](
        self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, T]: ...
    @overload
    def step[**P, T](
        self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, T]: ...
    def step(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        """See :meth:`Context.step`. The function may be ``async``; another one runs on the event loop.

        The step begins when it is awaited, and ``asyncio.gather`` runs several at a time. It is cancelled with the
        code that awaits it, unless it has an undo.
        """
        call, kind = self._step(name, function, args, kwargs)

        async def execute() -> Payload:
            self._journal.check_not_interrupted(call)
            value = function(*args, **kwargs)
            return self._journal.recorded(call, await value if inspect.isawaitable(value) else value, kind)

        return self._await(call, lambda entry: self._result(entry, kind), execute)

    def add_undo(self, name: str, undo: Callable[..., object], value: object = None) -> Coroutine[Any, Any, object]:
        """See :meth:`Context.add_undo`."""
        return self.with_undo(undo).step(f"begin {name}", same, value)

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
        return self._signal(self._receive(waits.for_signals(names, timeout)), type)

    async def _signal(self, call: Call, kind: Any) -> Signal | None:
        while refusal := self._refusal(entry := await self._journal.result(call), kind):
            await self._journal.result(*refusal)
            call = self._receive_again(call, entry)
        return waits.signal_in(entry, kind)

    def reply(
        self, signal: Signal | str, value: object = None, *, error: TaskError | None = None
    ) -> Coroutine[Any, Any, None]:
        """See :meth:`Context.reply`."""
        call, execute = self._reply(signal, value, error)
        return self._await(call, lambda _: None, execute)

    @overload
    def child[T](self, workflow: Child, input: object = None, *, type: type[T]) -> Coroutine[Any, Any, T]: ...
    @overload
    def child(self, workflow: Child, input: object = None, *, type: Any = Any) -> Coroutine[Any, Any, Any]: ...
    def child(self, workflow: Child, input: object = None, *, type: Any = Any) -> Coroutine[Any, Any, Any]:
        """See :meth:`Context.child`. The run is cancelled with the code that awaits it."""
        return self._await(self._child(workflow, input), lambda entry: self._journal.output_in(entry, type))

    @overload
    def start_child[T](self, workflow: Child, input: object = None, *, type: type[T]) -> AsyncChildHandle[T]: ...
    @overload
    def start_child(self, workflow: Child, input: object = None, *, type: Any = Any) -> AsyncChildHandle[Any]: ...
    def start_child(self, workflow: Child, input: object = None, *, type: Any = Any) -> AsyncChildHandle[Any]:
        """See :meth:`Context.start_child`. Awaiting the handle waits for the end of the run."""
        return AsyncChildHandle(self._journal, self._child(workflow, input, is_started=True), type)

    def publish(self, name: str, value: object) -> Coroutine[Any, Any, None]:
        """See :meth:`Context.publish`."""
        call, execute = self._publish(name, value)
        return self._await(call, lambda _: None, execute)

    async def _await[T](self, call: Call, read: Callable[[Entry], T], execute: Callable[[], Any] | None = None) -> T:
        return read(await self._journal.result(call, execute))
