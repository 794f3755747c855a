"""Drives a journal from callbacks of an event loop."""

import asyncio
import contextlib
import dataclasses
import functools
import inspect
from collections.abc import Callable, Collection
from contextvars import ContextVar
from typing import Any

from quorus._durable import timers
from quorus._durable.entries import Entry
from quorus._durable.journal import LOOK_EVERY, Journal, current_step
from quorus._durable.marks import Origin
from quorus._durable.matching import Call
from quorus._durable.recorded import ABANDONED
from quorus._durable.rules import entry_of
from quorus._errors import Mistake, TaskError
from quorus._worker.job import Job, Reporter

_TURNS = 30
"""On a busy event loop, woken code counts as blocked after this many turns without a call."""

_current_journal: ContextVar[Journal | None] = ContextVar("quorus_journal", default=None)


class AsyncJournal(Journal):
    """The journal of an ``async`` function. Each step is an asyncio task, so that it can outlive its caller."""

    def __init__(self, job: Job, reporter: Reporter, undo: Collection[str]) -> None:
        super().__init__(job, reporter, undo)
        self._loop = asyncio.get_running_loop()
        self._main = asyncio.current_task()
        self._steps: set[asyncio.Task[None]] = set()
        self._is_prompt = True
        self._turns_left = 0
        self._is_settling = False
        self._timer: asyncio.TimerHandle | None = None
        self._waiting: dict[Call, asyncio.Task[Any]] = {}
        _current_journal.set(self)
        self._settle()

    async def result(self, call: Call, execute: Callable[[], Any] | None = None) -> Entry:
        """See :meth:`BlockingJournal.result`. ``execute`` may return an awaitable."""
        loop, event, step = asyncio.get_running_loop(), asyncio.Event(), None
        if call.wait and (task := asyncio.current_task()):
            with self._lock:
                self._waiting[call] = task
        waker = functools.partial(_call_on, loop, event.set)
        self._awaited(call, waker)
        try:
            while True:
                with self._lock:
                    event.clear()
                    if call.state == "running" and execute:
                        step = step or self._start(call, execute)
                    elif entry := self._outcome(call):
                        return entry
                await event.wait()
        except asyncio.CancelledError:
            with self._lock:
                if call.state != "stopped" and len(self._wakers[call]) == 1:
                    self._abandon(call, step)
            raise
        finally:
            with self._lock:
                self._forget_waker(call, waker)
                self._waiting.pop(call, None)

    def _start(self, call: Call, execute: Callable[[], Any]) -> asyncio.Task[None]:
        async def run() -> None:
            with self._executing(call) as values:
                value = execute()
                values.append(await value if inspect.isawaitable(value) else value)

        def ended(step: asyncio.Task[None]) -> None:
            self._steps.discard(step)
            # A task that is cancelled before its first line does not report its end.
            if call in self._rules.running:
                self._ended(call, None, asyncio.CancelledError())

        step = asyncio.create_task(run(), name=f"step {call.name}")
        self._steps.add(step)
        step.add_done_callback(ended)
        return step

    def _abandon(self, call: Call, step: asyncio.Task[None] | None) -> None:
        """Cancel a step with its caller. It goes on if it has an undo, or if the whole attempt is told to stop."""
        rules, now = self._rules, self._reporter.now()
        self._end_polling()
        rules.is_stopping |= bool(self._reporter.cancellation())
        failure = TaskError(ABANDONED, "the function has cancelled the step")
        rules.abandon(call, dataclasses.replace(entry_of(call), failure=failure, started_at=now, ended_at=now))
        if step is None:
            rules.ended(call, None)
        elif call.state == "ended":
            step.cancel()
        self._note_call()

    async def close(self) -> None:
        """See :meth:`BlockingJournal.close`. Steps are cancelled when the grace of the attempt is over."""
        self._end()
        if self._timer:
            self._timer.cancel()
        event = asyncio.Event()
        self._wakers[None] = [event.set]
        while (self._rules.calls or self._rules.entries) and not self._is_drained():
            if self._reporter.is_overdue():
                for step in list(self._steps):
                    _call_on(step.get_loop(), step.cancel)
            with contextlib.suppress(asyncio.CancelledError):
                await event.wait()
            event.clear()

    def _settle(self) -> None:
        """Hand over the next entry when the code that the last one has woken is blocked."""
        if self._is_over:
            for waker in self._wakers.get(None, ()):
                waker()
        elif not self._is_settling:
            self._is_settling, self._turns_left = True, _TURNS
            self._loop.call_soon(self._take_turn)

    def _take_turn(self) -> None:
        self._turns_left -= 1
        # Other event loops than that of asyncio don't show whether they have work.
        if self._turns_left > 0 and not self._is_over and getattr(self._loop, "_ready", True):
            self._loop.call_soon(self._take_turn)
            return
        with self._lock:
            self._is_settling = False
            self._is_prompt = self._pump(is_settled=True) is not None
            if self._is_prompt or self._is_over:
                self._settle()
            elif self._wakers and (self._timer is None or self._polling):
                if self._timer:
                    self._timer.cancel()
                self._timer = self._loop.call_later(self._pause(LOOK_EVERY), self._look)

    def _look(self) -> None:
        self._timer = None
        if any(call and call.state != "running" for call in list(self._wakers)):
            self._settle()

    def _note_call(self) -> None:
        super()._note_call()
        self._turns_left = _TURNS
        self._wake()

    def _origin(self) -> Origin:
        if _running_loop() is not self._loop:
            return Origin.THREAD
        if asyncio.current_task() is self._main:
            return Origin.MAIN
        return Origin.PROMPT if self._is_prompt else Origin.LATE

    def _cancellation(self) -> BaseException:
        return asyncio.CancelledError()

    def _wake(self) -> None:
        _call_on(self._loop, self._settle)

    def _check_waits(self) -> None:
        for call, task in self._waiting.items():
            self._check_timers(call, task)

    def _suspended(self) -> None:
        if self._main and not self._is_over:
            _call_on(self._loop, self._main.cancel)
        # The function may catch that, and wait for its other tasks.
        self._wake_all()

    def _check_timers(self, call: Call, task: asyncio.Task[Any]) -> None:
        """Fail if a timer was meant to end the wait. One that may have another purpose is only logged."""
        assert call.wait is not None
        due = timers.before_end_of(call.wait, self._reporter.now(), task.get_loop())
        why = f"can't end the wait `{call.name}`, because the attempt ends first. {timers.REMEDY}"
        if timers.has_timeout(task, due):
            raise Mistake("InvalidStep", f"a timeout of asyncio {why}")
        contexts = (timer._context for timer in due if timers.is_sleep(timer))
        if any(one.get(_current_journal) is self and one.get(current_step) is None for one in contexts):
            self._reporter.log(f"a pending asyncio.sleep {why}")


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _call_on(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> None:
    if _running_loop() is loop:
        callback()
    else:
        # The application may have closed its loop.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(callback)
