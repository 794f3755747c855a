"""Drives the rules for one attempt: executes steps, stores entries, and wakes those who wait for them.

It has no thread of its own. A blocking function drives it from the threads that wait, and an ``async`` one from
callbacks of its event loop. The worker calls back under its own lock, so those callbacks only wake somebody.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import functools
import inspect
import os
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Any, NoReturn

from quorus import _tracing
from quorus._durable import compat, results, tags, timers
from quorus._durable.entries import NULL, Entry, Kind, Suspension, Wait, checkpoint_of, fitting, steps_in
from quorus._durable.failures import class_digest, failure_of, step_failed
from quorus._durable.marks import Mark, Marker, Origin
from quorus._durable.matching import Call
from quorus._durable.rules import ABANDONED, Rules, entry_of
from quorus._errors import Cancelled, CheckpointRefused, StepFailed, Suspended, TaskError
from quorus._values import Payload, to_json
from quorus._worker.job import Job, Reporter
from quorus._worker.lines import TEXT_BYTES_MAX, cut

_APPEND_BYTES = 1024 * 1024
"""Encryption makes values larger, and an append may have 3 MiB."""
_TURNS = 30
"""On a busy event loop, woken code counts as blocked after this many turns without a call."""
_THREAD_TURN = 0.02
"""Seconds that a woken thread has to make its next call, before another one gets an entry."""
_LOOK_EVERY = 0.05

_current_step: ContextVar[str | None] = ContextVar("quorus_step", default=None)
_current_journal: ContextVar[Journal | None] = ContextVar("quorus_journal", default=None)


class Journal:
    """The calls of one attempt. After a mistake no step is called, and the attempt fails even if it was caught."""

    def __init__(self, job: Job, reporter: Reporter, undo: Collection[str]) -> None:
        self.mistake: TaskError | None = None
        self._job = job
        self._reporter = reporter
        self._undo = undo
        self._older = steps_in(job.checkpoint)
        # The order of a journal depends on recorded failures. So the steps of 0.3.0 are kept in the checkpoint, and a
        # function that has a journal goes on as it began.
        self._is_compat = compat.is_wanted() and not job.journal and not job.undo
        self._has_journal = job.task.has_journal and not self._is_compat
        self._rules = Rules(job.journal, self._older or (), keeps_failures=self._has_journal)
        self._marker = Marker(job.mask, job.key)
        self._lock = threading.RLock()
        self._pid = os.getpid()
        self._trace = _tracing.current()
        self._has_own_checkpoint = self._is_over = self._is_broken = False
        self._storing: tuple[Future[None], int] | None = None
        self._wakers: dict[Call | None, Callable[[], object]] = {}
        self._errors: dict[Call, BaseException] = {}
        self._raised: list[tuple[StepFailed, Call]] = []
        self._active_at = time.monotonic()

    @property
    def suspension(self) -> Suspension | None:
        """What the function waits for, if that has ended the attempt."""
        return self._rules.suspension

    @property
    def has_undo(self) -> bool:
        """True if a recorded step has to be undone."""
        return any(entry.undo for entry in self._rules.entries)

    def is_recorded(self, error: BaseException) -> bool:
        """True if this is the error of a step, and each later attempt would get it again."""
        return any(one is error and self._rules.is_recorded(call) for one, call in self._raised)

    def note_own_checkpoint(self) -> None:
        """Refuse ``ctx.checkpoint`` if it would replace recorded steps."""
        with self._lock:
            if self._rules.names or self._older or self._job.journal:
                self.fail("InvalidStep", "ctx.checkpoint would replace the results of ctx.step; use one of the two")
            self._has_own_checkpoint = True

    def make(self, kind: Kind, name: str, given: Iterable[object], undo: str = "", wait: Wait | None = None) -> Call:
        """Make a call. ``given`` are the values that tell it from others with the same name."""
        if os.getpid() != self._pid:
            raise TaskError("InvalidStep", "a forked process can't use the context of its parent", retryable=False)
        name = fitting(self._job.mask.text(name))
        with self._lock:
            if self.mistake:
                raise self.mistake
            if self._is_over or self.suspension:
                raise self._refusal()
            self._check(kind, name, undo)
            call = Call(kind, name, self._marker.mark(self._origin(), given), undo, wait)
            with self._checked():
                self._rules.make(call)
            self._note_call()
            if self.mistake:
                raise self.mistake
            return call

    def _check(self, kind: Kind, name: str, undo: str) -> None:
        task = self._job.task
        if (outer := _current_step.get()) is not None:
            self.fail("InvalidStep", f"the {kind} `{name}` is called inside of the step `{outer}`; steps can't nest")
        if self._older is None or self._has_own_checkpoint:
            self.fail(
                "InvalidStep",
                "ctx.step can't read the task's checkpoint: ctx.checkpoint has stored it, or it is encrypted and "
                "this worker has no keys",
            )
        if (undo or kind != "step") and not self._has_journal:
            needed = f"a worker without {compat.VARIABLE}" if self._is_compat else "a cluster with format 5"
            self.fail("InvalidStep", f"`{name}` waits, publishes or has an undo, which needs {needed}")
        if undo and undo not in self._undo:
            self.fail("InvalidStep", f"`{undo}` undoes `{name}`, so declare it: @worker.task(undo=[{undo}])")
        if undo and not task.has_compensation:
            remedy = f'compensate: {{task: {{type: {task.type}.undo}}, with: "${{self.with}}"}}'
            self.fail("InvalidStep", f"`{name}` has an undo, so the step `{task.step}` needs `{remedy}`")

    def fail(self, kind: str, message: str) -> NoReturn:
        """Fail for good, whatever the function catches."""
        with self._lock:
            self.mistake = self.mistake or TaskError(kind, message, retryable=False)
            self._wake_all()
            raise self.mistake from None

    def returned(self) -> None:
        """Note that the function has returned a result."""
        with self._lock, self._checked():
            if not self.mistake and not self.suspension:
                self._rules.returned()

    def recorded(self, call: Call, value: object, kind: Any) -> Payload:
        """Convert the result of a step."""
        try:
            if self._is_compat:
                plain, is_equal = Payload(to_json(value).encode()), True
            else:
                plain, is_equal = results.record(value, kind)
        except (TypeError, ValueError, RecursionError) as error:
            self.fail("InvalidOutput", f"the result of the step `{call.name}` can't be recorded: {error}")
        masked = tags.masked(plain, self._job.mask)
        if masked != plain:
            self._reporter.log(f"the result of the step `{call.name}` has a secret, which is replaced by ***")
        elif not is_equal:
            self._reporter.log(f"the step `{call.name}` returns what JSON changes; annotate its exact type to keep it")
        return masked

    @contextlib.contextmanager
    def _executing(self, call: Call) -> Iterator[list[Payload]]:
        """Surround the execution of a call, which puts its value into the list. No exception leaves this."""
        values: list[Payload] = []
        began, token, error = self._reporter.now(), _current_step.set(call.name), None
        try:
            with _tracing.step_span(call.name, self._trace) if call.kind == "step" else contextlib.nullcontext():
                yield values
        except BaseException as raised:  # noqa: BLE001
            error = raised
        _current_step.reset(token)
        entry = dataclasses.replace(entry_of(call), started_at=began, ended_at=self._reporter.now())
        if error is None:
            self._ended(call, dataclasses.replace(entry, value=values[0]), None)
        elif isinstance(error, Exception) and error is not self.mistake:
            failure, hidden = failure_of(error), self._reporter.private_mask()
            failure.type = self._job.mask.text(failure.type)
            failure.message = cut(hidden.text(self._job.mask.text(failure.message)), TEXT_BYTES_MAX)
            if isinstance(failure.details, Payload):
                failure.details = self._job.mask.payload(failure.details)
            mark = call.mark._replace(error=class_digest(error))
            self._ended(call, dataclasses.replace(entry, failure=failure, fingerprint=mark.pack(), undo=""), error)
        else:
            self._ended(call, None, error)

    def _ended(self, call: Call, entry: Entry | None, error: BaseException | None) -> None:
        with self._lock:
            if error is not None:
                self._errors[call] = error
            self._rules.ended(call, entry)
            self._rules.changed.append(call)
            self._pump()
            self._wake()

    def _outcome(self, call: Call) -> Entry | None:
        """Return the entry of a call or raise its error. ``None`` if it has neither yet."""
        if self.mistake:
            raise self.mistake
        if call.entry and not self._is_over:
            return self._entry(call, call.entry)
        if call in self._errors and not isinstance(self._errors[call], Exception):
            raise self._errors.pop(call)
        is_refused = self._rules.is_stopping and call.state == "awaited"
        if self._is_over or self.suspension or self._is_broken or is_refused:
            raise self._refusal()
        return None

    def _entry(self, call: Call, entry: Entry) -> Entry:
        mark = Mark.unpack(entry.fingerprint)
        if entry.failure and entry.kind == "step":
            if self._is_compat:
                raise self._errors.pop(call)
            error = step_failed(call.name, entry.failure, mark.error if mark else b"", self._errors.pop(call, None))
            self._raised.append((error, call))
            raise error
        with self._checked():
            check_readable(entry, self._job)
        if self.mistake:
            raise self.mistake
        return entry

    def _pump(self, *, is_settled: bool = False) -> Call | None:
        """Do all that the rules allow now. Return the call that has got an entry, which needs ``is_settled``."""
        rules, got = self._rules, None
        self._take_answer()
        if not rules.is_stopping and (self.mistake or self._reporter.cancellation()):
            rules.is_stopping = True
            self._wake_all()
        if is_settled and not (self._is_over or self.mistake or self.suspension):
            with self._checked():
                got = rules.advance(time.monotonic() - self._active_at)
            if self.suspension:
                rules.is_stopping = True
                self._suspend()
        rules.begin()
        if not self._storing and not self._is_broken and rules.stored < len(rules.entries):
            self._store()
        while rules.changed:
            changed, rules.changed = rules.changed, []
            for call in changed:
                if waker := self._wakers.get(call):
                    waker()
        return got

    def _store(self) -> None:
        rules = self._rules
        if self._has_journal:
            end, size = rules.stored + 1, _size(rules.entries[rules.stored])
            while end < len(rules.entries) and (size := size + _size(rules.entries[end])) <= _APPEND_BYTES:
                end += 1
            future = self._reporter.append(rules.stored, rules.entries[rules.stored : end])
        else:
            end = len(rules.entries)
            future = self._reporter.store(checkpoint_of(rules.names, [*(self._older or ()), *rules.entries]))
        self._storing = future, end
        future.add_done_callback(lambda _: self._wake())

    def _take_answer(self) -> None:
        if not self._storing or not self._storing[0].done():
            return
        (future, end), self._storing = self._storing, None
        error = future.exception()
        if error is None:
            self._rules.stored = end
            return
        self._is_broken = self._rules.is_stopping = True
        if isinstance(error, CheckpointRefused):
            entry = self._rules.entries[self._rules.stored]
            why = f"the result of the {entry.kind} `{entry.name}` can't be recorded: {error.message}"
            self.mistake = self.mistake or CheckpointRefused(why)
        self._wake_all()

    @contextlib.contextmanager
    def _checked(self) -> Iterator[None]:
        try:
            yield
        except TaskError as mistake:
            self.mistake = mistake
            self._wake_all()

    def _awaited(self, call: Call, waker: Callable[[], object]) -> None:
        with self._lock:
            self._wakers[call] = waker
            self._rules.is_stopping |= bool(self._reporter.cancellation())
            self._rules.awaited(call)
            self._note_call()
            self._pump()

    def _end(self) -> None:
        with self._lock:
            self._is_over = self._rules.is_stopping = True
            self._wake_all()

    def _is_drained(self) -> bool:
        with self._lock:
            self._pump()
            return not self._rules.running and not self._storing

    def _wake_all(self) -> None:
        for waker in list(self._wakers.values()):
            waker()

    def _note_call(self) -> None:
        self._active_at = time.monotonic()

    def _origin(self) -> Origin:
        raise NotImplementedError

    def _refusal(self) -> BaseException:
        """Return the exception for a call that comes too late."""
        raise NotImplementedError

    def _wake(self) -> None:
        """Have :meth:`_pump` called soon. This takes no lock."""
        raise NotImplementedError

    def _suspend(self) -> None:
        self._wake_all()


class BlockingJournal(Journal):
    """The journal of a blocking function. Any thread may make calls."""

    def __init__(self, job: Job, reporter: Reporter, undo: Collection[str]) -> None:
        super().__init__(job, reporter, undo)
        self._main = threading.get_ident()
        self._woken: Call | None = None
        """The call that has got the last entry, until its thread has taken it."""
        self._turn = (self._main, 0.0)
        """The thread that has taken the last entry, and when its turn ends."""

    def result(self, call: Call, execute: Callable[[], Payload] | None = None) -> Entry:
        """Wait for the entry of a call, and execute it first if it has none."""
        event = threading.Event()
        self._awaited(call, event.set)
        try:
            while True:
                with self._lock:
                    event.clear()
                    is_taken = self._woken is None or self._woken not in self._wakers
                    is_settled = is_taken and time.monotonic() >= self._turn[1]
                    self._woken = self._pump(is_settled=is_settled) or self._woken
                    if call.state != "running" and (entry := self._outcome(call)):
                        return entry
                if call.state == "running" and execute:
                    with self._executing(call) as values:
                        values.append(execute())
                else:
                    event.wait(_THREAD_TURN if self._rules.has_threads else _LOOK_EVERY)
        finally:
            with self._lock:
                del self._wakers[call]
                if self._woken is call:
                    self._woken, self._turn = None, (threading.get_ident(), time.monotonic() + _THREAD_TURN)

    def close(self) -> None:
        """Refuse further calls, and wait until running steps have ended and all entries are stored."""
        self._end()
        if self._rules.names:
            event = threading.Event()
            self._wakers[None] = event.set
            while not self._is_drained():
                event.wait(_LOOK_EVERY)
                event.clear()

    def _note_call(self) -> None:
        super()._note_call()
        if self._turn[0] == threading.get_ident():
            self._turn = (self._main, 0.0)

    def _origin(self) -> Origin:
        return Origin.MAIN if threading.get_ident() == self._main else Origin.THREAD

    def _refusal(self) -> BaseException:
        return Suspended() if self.suspension else Cancelled()

    def _wake(self) -> None:
        self._wake_all()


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
        self._awaited(call, functools.partial(_call_on, loop, event.set))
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
                self._abandon(call, step)
            raise
        finally:
            with self._lock:
                del self._wakers[call]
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
        self._wakers[None] = event.set
        while self._rules.names and not self._is_drained():
            if self._reporter.is_overdue():
                for step in list(self._steps):
                    _call_on(step.get_loop(), step.cancel)
            with contextlib.suppress(asyncio.CancelledError):
                await event.wait()
            event.clear()

    def _settle(self) -> None:
        """Hand over the next entry when the code that the last one has woken is blocked."""
        if self._is_over:
            if waker := self._wakers.get(None):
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
            elif self._wakers and self._timer is None:
                self._timer = self._loop.call_later(_LOOK_EVERY, self._look)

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

    def _refusal(self) -> BaseException:
        return asyncio.CancelledError()

    def _wake(self) -> None:
        _call_on(self._loop, self._settle)

    def _suspend(self) -> None:
        with self._checked():
            for call, task in self._waiting.items():
                self._check_timers(call, task)
        if self._main:
            self._main.cancel()

    def _check_timers(self, call: Call, task: asyncio.Task[Any]) -> None:
        """Fail if a timer was meant to end the wait. One that may have another purpose is only logged."""
        assert call.wait is not None
        due = timers.before_end_of(call.wait, self._reporter.now(), task.get_loop())
        why = f"can't end the wait `{call.name}`, because the attempt ends first. {timers.REMEDY}"
        if timers.has_timeout(task, due):
            raise TaskError("InvalidStep", f"a timeout of asyncio {why}", retryable=False)
        contexts = (timer._context for timer in due if timers.is_sleep(timer))
        if any(one.get(_current_journal) is self and one.get(_current_step) is None for one in contexts):
            self._reporter.log(f"a pending asyncio.sleep {why}")


def check_readable(entry: Entry, job: Job) -> None:
    """Fail if a worker with keys has encrypted an entry, and this one has none. Another worker may have them."""
    if not job.key and b"{{quorus.encrypted:" in (entry.value or NULL).data:
        mark = Mark.unpack(entry.fingerprint)
        if mark and mark.has_keys:
            raise TaskError("DecryptionFailed", "the journal is encrypted, and this worker has no keys")


def _size(entry: Entry) -> int:
    details = entry.failure.details if entry.failure else None
    texts = 20_000 if entry.failure else 500
    return texts + len((entry.value or NULL).data) + (len(details.data) if isinstance(details, Payload) else 0)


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
