"""Drives the rules for one attempt: executes steps, stores entries, and wakes those who wait for them.

It has no thread of its own. A blocking function drives it from the threads that wait, and an ``async`` one from
callbacks of its event loop. The worker calls back under its own lock, so those callbacks only wake somebody.
"""

import contextlib
import dataclasses
import math
import os
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Any, NoReturn

from quorus import _tracing
from quorus._durable import results, tags, waits
from quorus._durable.entries import NULL, Entry, Kind, Suspension, Wait, fitting, steps_in
from quorus._durable.failures import blocks_at_once, class_digest, failure_of, step_failed
from quorus._durable.marks import Mark, Marker, Origin
from quorus._durable.matching import Call
from quorus._durable.polling import Polling
from quorus._durable.rules import Rules, entry_of
from quorus._errors import Cancelled, CheckpointRefused, Mistake, StepFailed, StepInterrupted, Suspended, TaskError
from quorus._values import Payload
from quorus._worker.job import Job, Reporter
from quorus._worker.lines import TEXT_BYTES_MAX, cut

_MIGRATE = "Declare it, apply the workflow, and move open runs to that version with `quorus runs migrate`"
_APPEND_BYTES = 1024 * 1024
"""Encryption makes values larger, and an append may have 3 MiB."""
_THREAD_TURN = 0.02
"""Seconds that a woken thread has to make its next call, before another one gets an entry."""
LOOK_EVERY = 0.05

current_step: ContextVar[str | None] = ContextVar("quorus_step", default=None)


class Journal:
    """The calls of one attempt. After a mistake no step is called, and the attempt fails even if it was caught.

    Attributes:
        suspension: What the function waits for, if that has ended the attempt.
    """

    def __init__(self, job: Job, reporter: Reporter, undo: Collection[str]) -> None:
        self.mistake: TaskError | None = None
        self.suspension: Suspension | None = None
        self._job = job
        self._reporter = reporter
        self._undo = undo
        self._older = steps_in(job.checkpoint)
        self._rules = Rules(job.journal, self._older or ())
        self._marker = Marker(job.mask, job.keys)
        self._lock = threading.RLock()
        self._pid = os.getpid()
        self._trace = _tracing.current()
        self._has_own_checkpoint = self._is_over = self._is_broken = False
        self._storing: tuple[Future[None], int] | None = None
        self._polling: Polling | None = None
        self._wakers: dict[Call | None, list[Callable[[], object]]] = {}
        self._errors: dict[Call, BaseException] = {}
        self._raised: list[tuple[StepFailed, Call]] = []
        self._active_at = time.monotonic()
        self._polls_until = self._active_at + (job.task.attempt_timeout_ms / 2000 or math.inf)

    @property
    def is_replaying(self) -> bool:
        """True if an earlier attempt has executed the code that runs now."""
        with self._lock:
            return self._rules.is_replaying

    @property
    def is_tidying(self) -> bool:
        """True if the step was cancelled, and this attempt is for tidying up."""
        return any(entry.kind == "stop" for entry in self._job.journal)

    @property
    def lacks_calls(self) -> bool:
        """True if the function has not made all recorded calls."""
        return self._rules.missing() is not None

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
            if self._rules.calls or self._older or self._job.journal:
                self.fail("InvalidStep", "ctx.checkpoint would replace the results of ctx.step; use one of the two")
            self._has_own_checkpoint = True

    def make(
        self,
        kind: Kind,
        name: str,
        given: Iterable[object],
        undo: str = "",
        wait: Wait | None = None,
        *,
        is_once: bool = False,
        is_started: bool = False,
        reply_to: str = "",
        has_effect: bool = False,
    ) -> Call:
        """Make a call. ``given`` are the values that tell it from others with the same name."""
        name = fitting(self._job.mask.text(name))
        with self._calling(f"the {kind} `{name}`"):
            self._check(name, undo)
            mark, *others = self._marker.marks(self._origin(), given, with_all_keys=self.lacks_calls)
            call = Call(kind, name, mark, undo, wait, is_started, is_once=is_once, other_marks=others)
            call.reply_to = reply_to
            # The cluster learns from the first entry that the function tidies up.
            options = self._job.options
            is_first = options.tidies_up and not self._rules.entries
            is_needed = is_once or is_first or (options.repairable and bool(undo))
            call.needs_begin = has_effect and is_needed
            self._rules.make(call)
            self._check_definition(call)
            if is_started:
                self._rules.start(call)
                self._pump()
            if call.state == "stopped":
                raise self._cancellation()
            return call

    def cancel(self, call: Call) -> None:
        """Cancel a child run."""
        with self._calling(f"the cancellation of `{call.name}`"):
            self._rules.cancel(call)
            self._pump()

    def patched(self, name: str) -> bool:
        """True if the function takes the new way of a patch."""
        name = fitting(self._job.mask.text(name))
        with self._calling(f"the patch `{name}`"):
            if self._origin() is not Origin.MAIN:
                remedy = "ask in the function itself, and pass the answer on"
                self.fail("InvalidStep", f"another task or thread asks for the patch `{name}`; {remedy}")
            is_patched = self._rules.patched(name, self._reporter.now())
            self._pump()
            return is_patched

    def check_next_round(self) -> None:
        """Raise unless the function may continue with a new input."""
        with self._calling("ctx.continue_with"):
            if self.is_tidying:
                raise self._cancellation()

    @contextlib.contextmanager
    def _calling(self, what: str) -> Iterator[None]:
        """Surround the making of a call."""
        if os.getpid() != self._pid:
            raise Mistake("InvalidStep", "a forked process can't use the context of its parent")
        with self._lock:
            self._end_polling()
            if self.mistake:
                raise self.mistake
            if self._is_over or self.suspension:
                raise self._refusal()
            if (outer := current_step.get()) is not None:
                self.fail("InvalidStep", f"{what} is called inside of the step `{outer}`; steps can't nest")
            with self._checked():
                yield
            self._note_call()
            if self.mistake:
                raise self.mistake

    def _check(self, name: str, undo: str) -> None:
        if self._older is None or self._has_own_checkpoint:
            self.fail(
                "InvalidStep",
                "ctx.step can't read the task's checkpoint: ctx.checkpoint has stored it, or it is encrypted and "
                "this worker has no keys",
            )
        if undo and undo not in self._undo:
            self.fail("InvalidStep", f"`{undo}` undoes `{name}`, so declare it: @worker.task(undo=[{undo}])")

    def _check_definition(self, call: Call) -> None:
        """Fail if a call needs what the run's version of the workflow lacks."""
        task, child = self._job.task, call.wait.child if call.wait else ""
        for signal in call.wait.signals if call.wait and self._job.signals else ():
            if signal not in self._job.signals:
                self.fail("InvalidStep", f"`{signal}` is not among the `signals` of the workflow. {_MIGRATE}")
        if call.begin or not call.is_new:
            return
        if call.undo and not task.has_compensation:
            remedy = f'compensate: {{task: {{type: {task.type}.undo}}, with: "${{self.with}}"}}'
            self.fail(
                "InvalidStep", f"`{call.name}` has an undo, so the step `{task.step}` needs `{remedy}`. {_MIGRATE}"
            )
        # For other functions, the node refuses the child with the failure that they know.
        if child and (self._job.options.repairable or call.is_started) and child not in task.children:
            self.fail("InvalidStep", f"`{child}` is not among the `children` of the step `{task.step}`. {_MIGRATE}")

    def fail(self, kind: str, message: str) -> NoReturn:
        """End the attempt with a mistake, whatever the function catches."""
        with self._lock:
            self.mistake = self.mistake or Mistake(kind, message)
            self._wake_all()
            raise self.mistake from None

    def output_in(self, entry: Entry, kind: Any) -> Any:
        """Return the output of a child run. Only a function that is not repairable can catch that it does not fit."""
        try:
            return waits.output_in(entry, kind)
        except ValueError as error:
            if not self._job.options.repairable:
                raise
            self.fail("InvalidStep", f"the output of the child `{entry.name}` does not fit its type: {error}")

    def deadline_of(self, call: Call, entry: Entry) -> float | None:
        """Return when the time of a wait would have come, if a signal has ended it first."""
        assert call.wait is not None
        if call.wait.seconds is None:
            return call.wait.until
        return (
            call.due or (self._rules.entries[entry.begin - 1] if entry.begin else entry).started_at + call.wait.seconds
        )

    def returned(self) -> None:
        """Note that the function has returned a result, or goes on in another round."""
        with self._lock, self._checked():
            if not (self.mistake or self.suspension or self._polling):
                self._rules.returned()

    def recorded(self, call: Call, value: object, kind: Any) -> Payload:
        """Convert the result of a step."""
        try:
            plain, is_equal = results.record(value, kind)
        except (TypeError, ValueError, RecursionError) as error:
            self.fail("InvalidOutput", f"the result of the step `{call.name}` can't be recorded: {error}")
        masked = tags.masked(plain, self._job.mask)
        if masked != plain:
            self._reporter.log(f"the result of the step `{call.name}` has a secret, which is replaced by ***")
        elif not is_equal:
            self._reporter.log(f"the step `{call.name}` returns what JSON changes; annotate its exact type to keep it")
        return masked

    def check_not_interrupted(self, call: Call) -> None:
        """Raise in place of a step that is at most once, if an earlier attempt has begun it."""
        if call.is_once and call.slot:
            message = f"an earlier attempt has begun the step `{call.name}`, which may have had its effect"
            raise StepInterrupted("StepInterrupted", f"{message}; it is at most once, so it is not called again")

    @contextlib.contextmanager
    def _executing(self, call: Call) -> Iterator[list[Payload]]:
        """Surround the execution of a call, which puts its value into the list. No exception leaves this."""
        values: list[Payload] = []
        began, token, error = self._reporter.now(), current_step.set(call.name), None
        try:
            with _tracing.step_span(call.name, self._trace) if call.kind == "step" else contextlib.nullcontext():
                yield values
        except BaseException as raised:  # noqa: BLE001
            error = raised
        current_step.reset(token)
        entry = dataclasses.replace(entry_of(call), started_at=began, ended_at=self._reporter.now())
        if error is None:
            self._ended(call, dataclasses.replace(entry, value=values[0]), None)
        elif isinstance(error, Exception) and error is not self.mistake:
            failure, hidden = failure_of(error), self._reporter.private_mask()
            failure.retryable &= not call.is_once
            failure.type = self._job.mask.text(failure.type)
            failure.message = cut(hidden.text(self._job.mask.text(failure.message)), TEXT_BYTES_MAX)
            if isinstance(failure.details, Payload):
                failure.details = self._job.mask.payload(failure.details)
            mark = call.mark._replace(error=class_digest(error))
            if self._job.options.repairable and not call.is_once and blocks_at_once(error):
                # A further call would record the failure, and corrected code could no longer replace it.
                with self._lock:
                    self.mistake = self.mistake or step_failed(call.name, failure, mark.error, error)
                self._ended(call, None, error)
                return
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
        # After the end, nobody takes the error of another task, and asyncio would log it for each.
        if self.mistake and not self._is_over:
            raise self.mistake
        if call.entry and not self._is_over:
            return self._entry(call, call.entry)
        if call in self._errors and not isinstance(self._errors[call], Exception):
            raise self._errors.pop(call)
        if call.state == "stopped":
            raise self._cancellation()
        is_refused = self._rules.is_stopping and call.state == "awaited"
        if is_refused and call.kind == "step" and call.is_new:
            self._log_refusal(call)
        if self._is_over or self.suspension or self._is_broken or is_refused:
            raise self._refusal()
        return None

    def _log_refusal(self, call: Call) -> None:
        told = self._reporter.cancellation()
        if told and told.reason == "requested" and not self._job.options.tidies_up and not self.suspension:
            remedy = "with @worker.task(tidy_up=True), steps may follow a cancellation"
            self._reporter.log(f"the step `{call.name}` is not called, because the attempt was told to stop; {remedy}")

    def _entry(self, call: Call, entry: Entry) -> Entry:
        mark = Mark.unpack(entry.fingerprint)
        if entry.failure and entry.kind == "step":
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
        rules, got, now = self._rules, None, self._reporter.now()
        self._take_answer()
        if not rules.is_stopping and (self.mistake or self._reporter.cancellation()):
            self._end_polling()
            rules.is_stopping = True
            self._wake_all()
        self._poll()
        if is_settled and not (self._is_over or self.mistake or self.suspension or self._polling):
            with self._checked():
                got = rules.advance(time.monotonic() - self._active_at, now)
                if self._job.only_replays and not got and not rules.is_behind and rules.has_new_call:
                    rules.check_all_made()
                    self._suspend()
                elif rules.waiting:
                    self._check_waits()
                    self._begin_polling()
        if not self._job.only_replays:
            rules.begin(now)
        if not self._storing and not self._is_broken and rules.stored < len(rules.entries):
            self._store()
        while rules.changed:
            changed, rules.changed = rules.changed, []
            for call in changed:
                for waker in self._wakers.get(call, ()):
                    waker()
        return got

    def _begin_polling(self) -> None:
        if self._rules.may_poll:
            self._polling = Polling(self._reporter, self._open_waits, self._polls_until, self._wake)
            self._poll()
        else:
            self._suspend()

    def _poll(self) -> None:
        if not self._polling:
            return
        if entries := self._polling.look():
            self._polling = None
            self._rules.woken(entries)
        elif self._polling.is_over:
            self._suspend()

    def _end_polling(self) -> None:
        """Suspend if the function does anything while it polls. Without polls, its attempt would be over."""
        if self._polling:
            self._suspend()

    def _pause(self, longest: float) -> float:
        return min(longest, self._polling.pause) if self._polling else longest

    def _open_waits(self) -> Suspension:
        return self._rules.suspension(self._reporter.now())

    def _suspend(self) -> None:
        self._polling, self.suspension, self._rules.is_stopping = None, self._open_waits(), True
        self._suspended()

    def _store(self) -> None:
        rules = self._rules
        end, size = rules.stored + 1, _size(rules.entries[rules.stored])
        while end < len(rules.entries) and (size := size + _size(rules.entries[end])) <= _APPEND_BYTES:
            end += 1
        future = self._reporter.append(rules.stored, rules.entries[rules.stored : end])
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
            self.mistake = self.mistake or mistake
            self._wake_all()

    def _awaited(self, call: Call, waker: Callable[[], object]) -> None:
        with self._lock:
            self._end_polling()
            self._wakers.setdefault(call, []).append(waker)
            self._rules.is_stopping |= bool(self._reporter.cancellation())
            self._rules.awaited(call)
            self._note_call()
            self._pump()

    def _forget_waker(self, call: Call, waker: Callable[[], object]) -> None:
        self._wakers[call].remove(waker)
        if not self._wakers[call]:
            del self._wakers[call]

    def _end(self) -> None:
        with self._lock:
            self._is_over = self._rules.is_stopping = True
            self._end_polling()
            self._wake_all()

    def _is_drained(self) -> bool:
        with self._lock:
            self._pump()
            return not self._rules.running and not self._storing

    def _wake_all(self) -> None:
        for wakers in list(self._wakers.values()):
            for waker in list(wakers):
                waker()

    def _note_call(self) -> None:
        self._active_at = time.monotonic()

    def _origin(self) -> Origin:
        raise NotImplementedError

    def _refusal(self) -> BaseException:
        """Return the exception for a call that comes too late."""
        return self._cancellation()

    def _cancellation(self) -> BaseException:
        raise NotImplementedError

    def _wake(self) -> None:
        """Have :meth:`_pump` called soon. This takes no lock."""
        raise NotImplementedError

    def _check_waits(self) -> None:
        """Raise if the function expects something of its open waits that can't happen."""

    def _suspended(self) -> None:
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
                    got = self._pump(is_settled=is_settled)
                    self._woken = got or self._woken
                    if call.state != "running" and (entry := self._outcome(call)):
                        return entry
                    pause = self._pause(_THREAD_TURN if self._rules.has_threads else LOOK_EVERY)
                    is_untaken = got is not None and got not in self._wakers
                if call.state == "running" and execute:
                    with self._executing(call) as values:
                        values.append(execute())
                elif not is_untaken:
                    event.wait(pause)
        finally:
            with self._lock:
                self._forget_waker(call, event.set)
                if self._woken is call:
                    self._woken, self._turn = None, (threading.get_ident(), time.monotonic() + _THREAD_TURN)

    def close(self) -> None:
        """Refuse further calls, and wait until running steps have ended and all entries are stored."""
        self._end()
        if self._rules.calls or self._rules.entries:
            event = threading.Event()
            self._wakers[None] = [event.set]
            while not self._is_drained():
                event.wait(LOOK_EVERY)
                event.clear()

    def _note_call(self) -> None:
        super()._note_call()
        if self._turn[0] == threading.get_ident():
            self._turn = (self._main, 0.0)

    def _origin(self) -> Origin:
        return Origin.MAIN if threading.get_ident() == self._main else Origin.THREAD

    def _refusal(self) -> BaseException:
        return Suspended() if self.suspension else Cancelled()

    def _cancellation(self) -> BaseException:
        return Cancelled()

    def _wake(self) -> None:
        self._wake_all()


def check_readable(entry: Entry, job: Job) -> None:
    """Fail if a worker with keys has encrypted an entry, and this one has none. Another worker may have them."""
    if not job.keys and b"{{quorus.encrypted:" in (entry.value or NULL).data:
        mark = Mark.unpack(entry.fingerprint)
        if mark and mark.has_keys:
            raise TaskError("DecryptionFailed", "the journal is encrypted, and this worker has no keys")


def _size(entry: Entry) -> int:
    details = entry.failure.details if entry.failure else None
    texts = 20_000 if entry.failure else 500
    return texts + len((entry.value or NULL).data) + (len(details.data) if isinstance(details, Payload) else 0)
