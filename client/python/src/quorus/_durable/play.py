"""Runs a durable function in memory, with the code of a worker. This module stands for the cluster and its clock."""

from __future__ import annotations

import asyncio
import contextvars
import dataclasses
import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Literal, TypeAlias, TypeVar, overload

from quorus._client.models import Failure, JournalEntry
from quorus._durable import waits
from quorus._durable.entries import NULL, Entry, Suspension
from quorus._durable.failures import failure_of
from quorus._durable.undo import undo_handler
from quorus._errors import Cancelled, CheckpointRefused, Released, TaskError
from quorus._proto import PAYLOAD_BYTES_MAX, v1
from quorus._secrets.mask import Mask
from quorus._values import Payload, decode, encode, name_of
from quorus._worker.handler import Handler
from quorus._worker.job import Cancellation, Job, Result, running_future
from quorus._workflow.builder import TASK_ATTRIBUTE, Child, Declaration, Workflow, child_name, undo_name

T = TypeVar("T")
Status: TypeAlias = Literal["succeeded", "failed", "cancelled", "waiting", "needs_attention"]

_ATTEMPTS_MAX = 1000


@dataclass(frozen=True)
class Send:
    """A signal for :func:`play`. ``at`` is a time, or the seconds or the duration since the start."""

    name: str
    value: object = None
    at: float | timedelta | datetime = 0
    sender: str = ""


@dataclass(frozen=True)
class Played:
    """How a function has ended in :func:`play`.

    Attributes:
        status: ``waiting`` if it waits for a signal that never comes. ``needs_attention`` if an undo has failed.
        output: The result as plain JSON values.
        published: All values by their names, oldest first.
        undone: The names of the calls that were undone, in that order.
        undo_failure: Why the undo has not ended.
        attempts: How often the function was called. Each wait adds one.
        elapsed: The time that was skipped.
    """

    status: Status
    output: Any
    failure: Failure | None
    journal: Sequence[JournalEntry]
    published: Mapping[str, Sequence[Any]]
    undone: Sequence[str]
    undo_failure: Failure | None
    attempts: int
    elapsed: timedelta
    logs: Sequence[str]

    @overload
    def result(self, type: type[T]) -> T: ...
    @overload
    def result(self, type: Any = Any) -> Any: ...
    def result(self, type: Any = Any) -> Any:
        """Return the output, converted to ``type``. Raises ``AssertionError`` unless the function has succeeded."""
        if self.status != "succeeded":
            raise AssertionError(
                "\n".join([f"the status is {self.status}: {self.undo_failure or self.failure}", *self.logs])
            )
        return decode(encode(self.output), type)


def play(
    task: Callable[..., object],
    input: object = None,
    *,
    signals: Sequence[Send] = (),
    children: Mapping[Any, object] | None = None,
    cancel_at: float | timedelta | datetime | None = None,
    cancel_during: str | None = None,
    start: datetime | None = None,
) -> Played:
    """Run a function to its end without a node, and skip the time of its waits.

    Each wait ends an attempt, and the next one runs the function again, as in a cluster. Failed attempts are retried
    at once, as the task's ``retry`` allows. After a failure or a cancellation, the undo functions run. Timeouts of the
    step are not applied.

    Args:
        task: A function, registered or not.
        input: Its input.
        signals: The signals that the run gets.
        children: Stubs by workflow, task or name: an output, a ``TaskError``, or a function that is played. A declared
            child that is a task needs none.
        cancel_at: When the run is cancelled, as in :class:`Send`.
        cancel_during: The name of a step during which the run is cancelled. The step ends, and is recorded.
        start: The time at the start. Default: now.
    """
    began = math.floor(time.time()) if start is None else _moment(start, 0)
    stubs = {child_name(child): stub for child, stub in (children or {}).items()}
    world = _World(began, stubs, math.inf if cancel_at is None else _moment(cancel_at, began), cancel_during)
    sent = sorted(((_moment(one.at, began), one) for one in signals), key=lambda pair: pair[0])
    run = _Run(world, task, encode(input), "play", sent)
    status, ended = run.to_end()
    journal = [_public(entry) for entry in run.memory.journal]
    published: dict[str, list[Any]] = {}
    for entry in journal:
        if entry.kind == "publish":
            published.setdefault(entry.name, []).append(entry.value)
    output = decode(ended) if isinstance(ended, Payload) else None
    undone = [entry.name.removeprefix("undo ") for entry in run.undoing.journal]
    elapsed = timedelta(seconds=world.now - began)
    failure, undo_failure = _failure(ended), _failure(run.undo_ended)
    return Played(
        status, output, failure, journal, published, undone, undo_failure, run.memory.attempts, elapsed, world.logs
    )


@dataclass
class _World:
    now: float
    stubs: Mapping[str, object]
    cancel_at: float
    cancel_during: str | None
    logs: list[str] = dataclasses.field(default_factory=list)


class _Skipping(threading.Event):
    """Lets ``ctx.sleep`` move the clock."""

    def __init__(self, world: _World, end: float) -> None:
        super().__init__()
        self._world, self._end = world, end

    def wait(self, timeout: float | None = None) -> bool:
        self._world.now = max(self._world.now, min(self._world.now + (timeout or 0), self._end))
        return False


class _Memory:
    """What the cluster keeps of a task. It is the ``Reporter`` of its attempts."""

    def __init__(self, world: _World, *, may_be_cancelled: bool) -> None:
        self.journal: list[Entry] = []
        self.checkpoint: Payload | None = None
        self.attempts = 0
        self._world = world
        self._may_be_cancelled = may_be_cancelled

    def cancellation(self) -> Cancellation | None:
        is_cancelled = self._may_be_cancelled and self._world.now >= self._world.cancel_at
        return Cancellation("requested", 30.0) if is_cancelled else None

    def stop_event(self) -> threading.Event:
        return _Skipping(self._world, self._world.cancel_at if self._may_be_cancelled else math.inf)

    def is_overdue(self) -> bool:
        return False

    def private_mask(self) -> Mask:
        return Mask()

    def now(self) -> float:
        return self._world.now

    def store(self, checkpoint: Payload) -> Future[None]:
        answer = _answer([checkpoint])
        self.checkpoint = self.checkpoint if answer.exception() else checkpoint
        return answer

    def append(self, offset: int, entries: Sequence[Entry]) -> Future[None]:
        answer = _answer([entry.value or NULL for entry in entries])
        if not answer.exception():
            self.journal[offset:] = entries
        if any(entry.name == self._world.cancel_during for entry in entries):
            self._world.cancel_at = self._world.now
        return answer

    def log(self, text: str) -> None:
        self._world.logs.append(text)

    def progress(self) -> None:
        pass

    def add_usage(self, unit: str, amount: float) -> None:
        pass


class _Run:
    def __init__(
        self, world: _World, task: Callable[..., object], input: Payload, id: str, signals: list[tuple[float, Send]]
    ) -> None:
        self.memory = _Memory(world, may_be_cancelled=True)
        self.undoing = _Memory(world, may_be_cancelled=False)
        self.undo_ended: Result | None = None
        self._world, self._task, self._input, self._id, self._signals = world, task, input, id, signals
        plain = Declaration(name_of(task), "default", (), (), {})
        self._declared: Declaration = getattr(task, TASK_ATTRIBUTE, plain)
        self._children: dict[str, Child] = {child_name(child): child for child in self._declared.children}
        if self._declared is plain:
            self._children = {name: name for name in world.stubs}

    def to_end(self) -> tuple[Status, Result | None]:
        declared = self._declared
        handler = Handler(self._task, undo=[undo_name(function) for function in declared.undo])
        ended = self._attempts(handler, self.memory, "main", declared.fields.get("retry", {}), ())
        if isinstance(ended, Suspension):
            return "waiting", None
        is_cancelled = self.memory.cancellation() is not None
        if isinstance(ended, Payload) and not is_cancelled:
            return "succeeded", ended
        if undo := [entry for entry in self.memory.journal if entry.undo]:
            self.undo_ended = self._attempts(undo_handler(declared.undo), self.undoing, "main.undo", {}, undo)
        if isinstance(self.undo_ended, TaskError):
            return "needs_attention", None if is_cancelled else ended
        return ("cancelled", None) if is_cancelled else ("failed", ended)

    def _attempts(
        self, handler: Handler, memory: _Memory, step: str, retry: Mapping[str, Any], undo: Sequence[Entry]
    ) -> Result:
        failures = 0
        while not memory.cancellation():
            if (attempt := memory.attempts + 1) > _ATTEMPTS_MAX:
                raise RuntimeError(f"{name_of(self._task)} has not ended in {_ATTEMPTS_MAX} attempts; set `cancel_at`")
            memory.attempts, name = attempt, self._declared.type
            task = v1.Task(namespace="default", workflow=name, run_id=self._id, run_uid=self._id, step=step, type=name)
            task.attempt = task.token = attempt
            task.idempotency_key, task.has_journal, task.has_compensation = f"{self._id}/{step}", True, True
            ended = _execute(
                handler, Job(task, self._input, memory.checkpoint, Mask(), list(memory.journal), undo), memory
            )
            if isinstance(ended, Suspension):
                if (stopped := self._wake(ended)) is not None:
                    return stopped
                failures = 0
            elif isinstance(ended, TaskError):
                failures += 1
                is_final = not ended.retryable or ended.type in retry.get("non_retryable", ())
                if is_final or failures >= retry.get("max_attempts", 3):
                    return ended
            elif isinstance(ended, Cancelled) and not memory.cancellation():
                return TaskError("Cancelled", "the function says that it was cancelled, but nobody asked it to stop")
            elif not isinstance(ended, Released):
                return ended
        return Cancelled()

    def _wake(self, suspension: Suspension) -> Result | None:
        """Append the entry that ends a wait. Return how the task ends if it gets no further attempt."""
        world, wait, began = self._world, suspension.wait, self._world.now
        fields: dict[str, Any] = {}
        if wait.child:
            if wait.child not in self._children:
                return TaskError("QuorusInvalidWait", f"`{wait.child}` is not among the children", retryable=False)
            fields["child_run_id"] = run_id = f"{self._id}-{suspension.entry.call}"
            ended = self._child(wait.child, wait.child_input or NULL, run_id)
            if ended is None:
                return Cancelled() if self.memory.cancellation() else suspension
            fields["value" if isinstance(ended, Payload) else "failure"] = ended
        else:
            due = began + wait.seconds if wait.seconds is not None else math.inf if wait.until is None else wait.until
            due = max(due, began)
            sent = next((one for one in self._signals if one[1].name in wait.signals and one[0] <= due), None)
            due = max(sent[0], began) if sent else due
            if due == world.cancel_at == math.inf:
                return suspension
            world.now = min(due, world.cancel_at)
            if self.memory.cancellation():
                return Cancelled()
            if sent:
                self._signals.remove(sent)
                fields = {"signal": sent[1].name, "value": encode(sent[1].value), "sender": sent[1].sender}
        self.memory.journal.append(
            dataclasses.replace(suspension.entry, started_at=began, ended_at=world.now, **fields)
        )
        return None

    def _child(self, name: str, input: Payload, run_id: str) -> Result | None:
        stub = self._world.stubs.get(name, self._children[name])
        if name not in self._world.stubs and isinstance(stub, str | Workflow):
            raise ValueError(f"the workflow {name!r} can't be played; give it a stub: children={{{name!r}: OUTPUT}}")
        if isinstance(stub, TaskError):
            return failure_of(stub)
        if not callable(stub):
            return encode(stub)
        status, ended = _Run(self._world, stub, input, run_id, []).to_end()
        # A run that needs attention has not ended, so its parent goes on waiting.
        return None if status == "needs_attention" else ended


def _execute(handler: Handler, job: Job, memory: _Memory) -> Result:
    # An empty context and another thread, as in a worker. The caller may have an event loop itself.
    if not handler.is_async:
        return contextvars.Context().run(handler.run, job, memory)
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(asyncio.run, handler.run_async(job, memory)).result()


def _answer(values: Sequence[Payload]) -> Future[None]:
    future = running_future()
    if (size := max(len(value.data) for value in values)) > PAYLOAD_BYTES_MAX:
        future.set_exception(CheckpointRefused(f"the value has {size} bytes, more than {PAYLOAD_BYTES_MAX}"))
    else:
        future.set_result(None)
    return future


def _moment(at: waits.Time, start: float) -> float:
    wait = waits.timed(at)
    return start + (wait.seconds or 0) if wait.until is None else wait.until


def _failure(ended: Result | None) -> Failure | None:
    if not isinstance(ended, TaskError):
        return None
    details = decode(ended.details) if isinstance(ended.details, Payload) else None
    return Failure(ended.type, ended.message, details, ended.retryable, ended.nothing_done)


def _public(entry: Entry) -> JournalEntry:
    began, ended = (datetime.fromtimestamp(at, timezone.utc) for at in (entry.started_at, entry.ended_at))
    value, texts = decode(entry.value or NULL), (entry.undo, entry.signal, entry.sender, entry.child_run_id)
    return JournalEntry(entry.kind, entry.name, value, _failure(entry.failure), began, ended, *texts)
