"""What the contexts of blocking and of ``async`` functions have in common."""

import copy
import dataclasses
import logging
import math
import re
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from contextvars import ContextVar
from datetime import UTC, datetime
from typing import Any, NoReturn, Self, overload

from quorus._durable import replies, results, waits
from quorus._durable.entries import NULL, Entry, Wait
from quorus._durable.journal import Journal
from quorus._durable.matching import Call
from quorus._durable.waits import Signal
from quorus._errors import Cancelled, CheckpointRefused, Continued, TaskError
from quorus._values import Payload, decode, encode
from quorus._worker.job import Cancellation, Job, Reporter
from quorus._workflow.builder import Child, child_name, undo_name

Publication = tuple[Call, Callable[[], Payload]]

current_context: ContextVar[BaseContext | None] = ContextVar("quorus_context", default=None)


class BaseContext:
    """What :class:`Context` and :class:`AsyncContext` have in common.

    Attributes:
        step_id: The step of the workflow that this task is for.
        attempt: 1 for the first.
        idempotency_key: The same for every attempt of this step, until a person retries or restarts it. Each round
            has its own. Send it to services that recognise repeated requests.
        token: Higher for each later attempt. A database can refuse lower ones, whose worker has lost its lease.
        in_doubt: True if an earlier attempt may have had an effect, or may still have one.
        round: How often the function has continued with a new input.
        undone_key: In an undo function: the idempotency key of the task whose step it undoes.
        traceparent: The W3C trace context to pass on. May be empty, like ``tracestate``.
    """

    def __init__(self, job: Job, reporter: Reporter, journal: Journal) -> None:
        self._job = job
        self._reporter = reporter
        self._journal = journal
        self._undo = ""
        self._is_once = False
        self._refused = replies.refused_in(job.journal)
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
        self.round: int = task.round
        self.undone_key: str = task.undone_key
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

    @property
    def replaying(self) -> bool:
        """True while the function repeats what an earlier attempt has done. Don't let its calls depend on this."""
        return self._journal.is_replaying

    def raise_if_cancelled(self) -> None:
        """Raise :class:`Cancelled` if the attempt was told to stop."""
        if self.cancellation:
            raise Cancelled

    @overload
    def last_checkpoint[T](self, type: type[T]) -> T | None: ...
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
        """Write to the step's log, which ``quorus runs logs`` shows. Secrets and decrypted inputs are masked.

        Nothing is written while the function is :attr:`replaying`, or after it was suspended.
        """
        if self._counts():
            self._log(text)

    def _counts(self) -> bool:
        return not self.replaying and not self._journal.suspension

    def _log(self, text: object) -> None:
        for line in re.split(r"\r?\n", self._job.mask.text(str(text))):
            self._reporter.log(line)

    def progress(self) -> None:
        """Report progress. Only steps with a ``heartbeat_timeout`` need this: leases are renewed without it."""
        self._reporter.progress()

    def add_usage(self, unit: str, amount: float) -> None:
        """Add to what the attempt has used, for budgets and costs: ``add_usage("usd", 0.25)``.

        Like a line of :meth:`log`, it counts once, although each attempt comes here.
        """
        if not (re.fullmatch("[!-~]{1,200}", unit) and 0 <= amount < math.inf):
            self.log(f"{unit}={amount} is not counted as usage, expected a word in ASCII and an amount from 0")
        elif amount and self._counts():
            self._reporter.add_usage(self._job.mask.text(unit), float(amount))

    def with_undo(self, undo: Callable[..., object]) -> Self:
        """Return a context whose steps and child runs are undone by a function if the run fails or is cancelled.

        The task declares the function: ``@worker.task(undo=[release])``. It gets the result of the step, and may also
        take the input of the task and the context. A step without a result is undone only in a repairable
        function, with ``None`` as its result. See also :meth:`Context.add_undo`.

        Example:
            >>> stock = ctx.with_undo(release).step("reserve", reserve, order)
        """
        context = copy.copy(self)
        context._undo = undo_name(undo)
        return context

    def at_most_once(self) -> Self:
        """Return a context whose steps no later attempt calls again.

        If an earlier attempt has begun such a step without recording its end, it raises :class:`StepInterrupted`.

        Example:
            >>> ctx.at_most_once().step("transfer", transfer, order)
        """
        context = copy.copy(self)
        context._is_once = True
        return context

    def patched(self, name: str) -> bool:
        """True if this run takes the new way of a change. False if it has passed this place with older code.

        Example:
            >>> if ctx.patched("tax"):
            ...     ctx.step("tax", add_tax, order)
        """
        if not name:
            raise ValueError("a patch needs a name")
        return self._journal.patched(name)

    def continue_with(self, input: object = None) -> NoReturn:
        """End this round like a ``return``, and run the function again with a new input and an empty journal.

        Unread signals and published values stay. Open child runs are cancelled, and the round is not undone later.
        """
        self._journal.check_next_round()
        raise Continued(
            self._without_secret(encode(input), "the next round", "let a step read it from the worker's environment")
        )

    def _step(self, name: str, function: Callable[..., object], args: object, kwargs: object) -> tuple[Call, Any]:
        if not isinstance(name, str):
            raise TypeError("a step needs a name before its function: ctx.step('reserve', reserve, order)")
        try:
            kind = results.recordable_type(function)
        except TypeError as error:
            self._journal.fail("InvalidStep", f"the step `{name}` is not called: {error}")
        given, has_effect = (args, kwargs, function), function is not same
        is_once = self._is_once and has_effect
        return self._journal.make("step", name, given, self._undo, is_once=is_once, has_effect=has_effect), kind

    def _result(self, entry: Entry, kind: Any) -> Any:
        """Return a result as it is recorded, so that each attempt gets the same value."""
        try:
            return results.restore(entry.value or NULL, kind)
        except ValueError as error:
            message = f"the result of the step `{entry.name}` does not fit its annotation: {error}"
            self._journal.fail("InvalidStep", message)

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self._reporter.now(), UTC)

    def _wait(self, time: waits.Time) -> Call:
        return self._timed("wait", waits.timed(time))

    def _receive(self, wait: Wait) -> Call:
        return self._timed(", ".join(wait.signals), wait)

    def _refusal(self, entry: Entry, kind: Any) -> Publication | None:
        """Return the reply to a signal that a repairable function does not get, because its value does not fit."""
        if not entry.signal or not self._job.options.repairable:
            return None
        try:
            decode(entry.value or NULL, kind)
        except ValueError as error:
            why = f"the signal `{entry.signal}` is dropped, because its value does not fit: {error}"
        else:
            if entry.signal_id not in self._refused:
                return None
            why = ""
        call, value = self._publish(replies.NAME, replies.with_error(replies.UNFIT, why), entry.signal_id)

        def execute() -> Payload:
            self._log(why)
            return value()

        return call, execute

    def _receive_again(self, call: Call, entry: Entry) -> Call:
        assert call.wait is not None
        return self._receive(dataclasses.replace(call.wait, seconds=None, until=self._journal.deadline_of(call, entry)))

    def _timed(self, name: str, wait: Wait) -> Call:
        if waits.is_too_late(wait, self._reporter.now()):
            self._journal.fail("InvalidStep", "a wait can't end after the year 9999")
        return self._journal.make("wait", name, (), wait=wait)

    def _child(self, workflow: Child, input: object, *, is_started: bool = False) -> Call:
        name, remedy = child_name(workflow), "the child's definition must name the secret itself"
        given = None if input is None else self._without_secret(encode(input), f"the child `{name}`", remedy)
        wait = Wait(child=name, child_input=given)
        return self._journal.make("wait", name, [input], self._undo, wait, is_started=is_started)

    def _without_secret(self, input: Payload, whose: str, remedy: str) -> Payload:
        if self._job.mask.payload(input) != input:
            self._journal.fail("InvalidStep", f"the input of {whose} has a secret; {remedy}")
        return input

    def _publish(self, name: str, value: object, reply_to: str = "") -> Publication:
        if not name:
            raise ValueError("a published value needs a name")
        payload = self._job.mask.payload(encode(value))
        return self._journal.make("publish", name, (), reply_to=reply_to), lambda: payload

    def _reply(self, signal: Signal | str, value: object, error: TaskError | None) -> Publication:
        if error is None:
            reply = replies.with_value(value)
        else:
            reply = replies.with_error(error.type, self._reporter.private_mask().text(error.message))
        return self._publish(replies.NAME, reply, signal if isinstance(signal, str) else signal.id)

    def _store(self, value: object) -> Future[None]:
        self._journal.note_own_checkpoint()
        try:
            payload = encode(value)
        except (TypeError, ValueError) as error:
            raise CheckpointRefused(f"the checkpoint is not JSON: {error}") from None
        return self._reporter.store(self._job.mask.payload(payload))


def same(value: Any) -> Any:
    """The function of the step that ``add_undo`` records. It has no effect, so it is never in doubt."""
    return value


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
