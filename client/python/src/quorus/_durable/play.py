"""Runs a durable function in memory, with the code of a worker. This module stands for the cluster."""

import dataclasses
import itertools
import math
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Literal, overload

from quorus._client.models import Failure, JournalEntry
from quorus._durable import replies, waits
from quorus._durable.entries import NULL, Entry, Suspension, Wait
from quorus._durable.failures import failure_of
from quorus._durable.memory import Memory as _Memory
from quorus._durable.memory import World
from quorus._durable.memory import execute as _execute
from quorus._durable.undo import undo_handler
from quorus._errors import Cancelled, Continued, Released, TaskError
from quorus._proto import v1
from quorus._secrets.mask import Mask
from quorus._values import Payload, decode, encode, name_of
from quorus._worker.attempt import NOBODY_ASKED
from quorus._worker.handler import Handler
from quorus._worker.job import Blocked, Job, Result
from quorus._workflow.builder import TASK_ATTRIBUTE, Child, Declaration, Workflow, child_name, undo_name

type Status = Literal["succeeded", "failed", "cancelled", "waiting", "blocked", "needs_attention"]

_ATTEMPTS_MAX = 1000


@dataclass(frozen=True)
class Send:
    """A signal for :func:`play`. ``at`` is a time, or the seconds or the duration since the start.

    Without an ``id``, the first one has ``signal-1``.
    """

    name: str
    value: object = None
    at: float | timedelta | datetime = 0
    sender: str = ""
    id: str = ""


@dataclass(frozen=True)
class Played:
    """How a function has ended in :func:`play`.

    Attributes:
        status: ``waiting`` if it waits for a signal that never comes. ``blocked`` if it waits for other code.
            ``needs_attention`` if an undo has failed, or if it has failed with ``on_failure="hold"``.
        output: The result as plain JSON values.
        journal: That of the last round.
        published: All values by their names, oldest first.
        undone: The names of the calls that were undone, in that order.
        undo_failure: Why the undo has not ended.
        attempts: How often the function was called. Each wait adds one.
        elapsed: The time that was skipped.
        round: How often it has continued with a new input.
        replies: By the id of the signal: ``{"value": VALUE}`` or ``{"error": {"type": TYPE, "message": TEXT}}``.
        usage: What it has used, with its child runs.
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
    round: int = 0
    replies: Mapping[str, Any] = dataclasses.field(default_factory=dict)
    usage: Mapping[str, float] = dataclasses.field(default_factory=dict)

    @overload
    def result[T](self, type: type[T]) -> T: ...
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
    world = World(began, stubs, math.inf if cancel_at is None else _moment(cancel_at, began), cancel_during)
    named = (dataclasses.replace(one, id=one.id or f"signal-{number}") for number, one in enumerate(signals, 1))
    sent = sorted(((_moment(one.at, began), one) for one in named), key=lambda pair: pair[0])
    run = _Run(world, task, encode(input), "play", sent)
    for due in itertools.takewhile(math.isfinite, run.life):
        world.now = max(world.now, due)
    published: dict[str, list[Any]] = {}
    answers: dict[str, Any] = {}
    for entry in (*run.memory.earlier, *run.memory.journal):
        if entry.kind == "publish" and entry.name == replies.NAME:
            answers.setdefault(entry.signal_id, decode(entry.value or NULL))
        elif entry.kind == "publish":
            published.setdefault(entry.name, []).append(decode(entry.value or NULL))
    return Played(
        status=run.status,
        output=decode(run.ended) if isinstance(run.ended, Payload) else None,
        failure=_failure(run.ended),
        journal=[_public(entry) for entry in run.memory.journal],
        published=published,
        undone=[entry.name.removeprefix("undo ") for entry in run.undoing.journal],
        undo_failure=_failure(run.undo_ended),
        attempts=run.memory.attempts,
        elapsed=timedelta(seconds=world.now - began),
        logs=world.logs,
        round=run.round,
        replies=answers,
        usage=world.usage,
    )


class _Run:
    """A run of a function. Its ``life`` yields the time at which something can happen to it next."""

    def __init__(
        self, world: World, task: Callable[..., object], input: Payload, id: str, signals: list[tuple[float, Send]]
    ) -> None:
        self.memory = _Memory(world)
        self.undoing = _Memory(world, may_be_cancelled=False)
        self.status: Status = "waiting"
        self.ended: Payload | TaskError | None = None
        self.undo_ended: Result | None = None
        self.round = 0
        self.life = self._live()
        self._world, self._task, self._id, self._signals = world, task, id, signals
        self._input = self._first_input = input
        plain = Declaration(name_of(task), "default", (), (), {})
        self._declared: Declaration = getattr(task, TASK_ATTRIBUTE, plain)
        self._names: dict[str, Child] = {child_name(child): child for child in self._declared.children}
        if self._declared is plain:
            self._names = {name: name for name in world.stubs}
        self._children: dict[int, tuple[Entry, _Run]] = {}
        """The child runs whose end the function has not got, by the position of their ``begin``. 0 stands for none."""
        self._seen = 0

    def _live(self) -> Iterator[float]:
        declared, memory = self._declared, self.memory
        handler = Handler(self._task, undo=[undo_name(function) for function in declared.undo])
        retry = declared.fields.get("retry", {})
        ended = yield from self._attempts(handler, memory, retry)
        is_cancelled = memory.cancellation() is not None
        yield from self._close_children()
        if is_cancelled and declared.options.tidies_up and memory.attempts and isinstance(ended, Cancelled):
            memory.may_be_cancelled = False
            memory.journal.append(Entry("stop", "", started_at=self._world.now, ended_at=self._world.now))
            yield from self._attempts(handler, memory, retry)
        self.ended = ended if isinstance(ended, Payload | TaskError) and not is_cancelled else None
        if isinstance(self.ended, Payload):
            self.status = "succeeded"
            return
        is_held = declared.on_failure == "hold" and not is_cancelled
        if self._to_undo() and not is_held:
            self.undo_ended = yield from self._attempts(undo_handler(declared.undo), self.undoing, {})
        needs_attention = is_held or isinstance(self.undo_ended, TaskError)
        self.status = "needs_attention" if needs_attention else "cancelled" if is_cancelled else "failed"

    def _to_undo(self) -> list[Entry]:
        return [entry for entry in self.memory.journal if entry.undo]

    def _attempts(self, handler: Handler, memory: _Memory, retry: Mapping[str, Any]) -> Generator[float, None, Result]:
        failures = 0
        while not memory.cancellation():
            length, job = len(memory.journal), self._job(memory)
            ended = _execute(handler, job, memory)
            self._start_children()
            if job.options.repairable and len(memory.journal) > length:
                failures = 0
            is_tidying = memory is self.memory and not memory.may_be_cancelled
            if isinstance(ended, Cancelled) and not memory.cancellation() and not is_tidying:
                ended = TaskError("Cancelled", NOBODY_ASKED)
                ended = Blocked(ended) if job.options.repairable else ended
            match ended:
                case Suspension():
                    if refusal := (yield from self._wake(ended)):
                        return refusal
                    failures = 0
                case Continued():
                    yield from self._close_children()
                    self._input, self.round, self._seen, failures = ended.input, self.round + 1, 0, 0
                    memory.next_round()
                case Blocked() if not is_tidying:
                    self.status, self.ended = "blocked", ended.error
                    while not memory.cancellation():
                        yield memory.cancel_at
                case TaskError():
                    failures += 1
                    is_final = not ended.retryable or ended.type in retry.get("non_retryable", ())
                    if is_final or failures >= retry.get("max_attempts", 3):
                        return ended
                case Released():
                    pass
                case _:
                    return ended
        return Cancelled()

    def _job(self, memory: _Memory) -> Job:
        if memory.attempts >= _ATTEMPTS_MAX:
            raise RuntimeError(f"{name_of(self._task)} has not ended in {_ATTEMPTS_MAX} attempts; set `cancel_at`")
        memory.attempts += 1
        name, key = self._declared.type, f"{self._id}/main" + (f"/{self.round}" if self.round else "")
        task = v1.Task(namespace="default", workflow=name, run_id=self._id, run_uid=self._id, type=name)
        task.attempt = task.token = memory.attempts
        task.has_compensation = True
        if memory is self.undoing:
            task.step, task.idempotency_key, task.undone_key = "main.undo", f"{self._id}/main.undo", key
            return Job(task, self._first_input, memory.checkpoint, Mask(), list(memory.journal), self._to_undo())
        task.step, task.idempotency_key, task.round = "main", key, self.round
        task.children.extend(self._names)
        return Job(task, self._input, memory.checkpoint, Mask(), list(memory.journal), options=self._declared.options)

    def _wake(self, suspension: Suspension) -> Generator[float, None, TaskError | None]:
        """Wait until a wait has ended or the run is cancelled. Return the error if a wait is refused."""
        world, began = self._world, self._world.now
        for entry, wait in suspension.waits:
            if wait.child and wait.child not in self._names:
                return TaskError("QuorusInvalidWait", f"`{wait.child}` is not among the children", retryable=False)
            if wait.child and not entry.begin:
                self._start(0, dataclasses.replace(entry, child=wait.child, value=wait.child_input, started_at=began))
        while True:
            due = self._move_children()
            if self.memory.cancellation():
                return None
            ends = [
                self._end_of(dataclasses.replace(entry, started_at=began), wait) for entry, wait in suspension.waits
            ]
            ends.sort(key=lambda end: end[0])
            if ends[0][0][0] <= world.now:
                break
            yield min(due, ends[0][0][0], self.memory.cancel_at)
        # A signal comes alone, so that a `receive` which loses a race takes none.
        if sent := ends[0][2]:
            self._signals.remove(sent)
        over = ends[:1] if sent else itertools.takewhile(lambda end: end[0][0] <= world.now and not end[2], ends)
        for _, entry, _ in over:
            self.memory.journal.append(dataclasses.replace(entry, ended_at=world.now))
            if entry.child_run_id:
                del self._children[entry.begin]
        return None

    def _end_of(self, entry: Entry, wait: Wait) -> tuple[tuple[float, int], Entry, tuple[float, Send] | None]:
        """Return when a wait ends as far as is known, with its entry and its signal."""
        if wait.child:
            begun, child = self._children[entry.begin]
            return (child.memory.ended_at, 0), _end_of_child(begun, entry.begin, child), None
        due = entry.started_at + wait.seconds if wait.seconds is not None else wait.until
        due = max(math.inf if due is None else due, entry.started_at)
        for order, (at, send) in enumerate(self._signals):
            if send.name in wait.signals and at <= due:
                entry = dataclasses.replace(entry, signal=send.name, sender=send.sender, signal_id=send.id)
                return (at, order), dataclasses.replace(entry, value=encode(send.value)), (at, send)
        return (due, 0), entry, None

    def _start_children(self) -> None:
        journal = self.memory.journal
        for position, entry in enumerate(journal[self._seen :], self._seen + 1):
            if entry.kind == "begin" and entry.child in self._names:
                self._start(position, entry)
            elif entry.kind == "cancel" and entry.begin in self._children:
                self._children[entry.begin][1].memory.cancel()
        self._seen = len(journal)

    def _start(self, position: int, entry: Entry) -> None:
        name = entry.child
        stub = self._world.stubs.get(name, self._names[name])
        if name not in self._world.stubs and isinstance(stub, str | Workflow):
            raise ValueError(f"the workflow {name!r} can't be played; give it a stub: children={{{name!r}: OUTPUT}}")
        id = f"{self._id}-{self.round}-{entry.call}" if self.round else f"{self._id}-{entry.call}"
        child = _Run(self._world, stub if callable(stub) else lambda: None, entry.value or NULL, id, [])
        if not callable(stub):
            child.life, child.ended = iter(()), failure_of(stub) if isinstance(stub, TaskError) else encode(stub)
        self._children[position] = entry, child
        child._move()

    def _move(self) -> float:
        due = next(self.life, None)
        # A run that needs attention has not ended, so its parent goes on waiting.
        if due is None and self.status != "needs_attention":
            self.memory.ended_at = min(self.memory.ended_at, self._world.now)
        return math.inf if due is None else due

    def _move_children(self) -> float:
        return min((child._move() for _, child in self._children.values()), default=math.inf)

    def _close_children(self) -> Iterator[float]:
        for _, child in self._children.values():
            child.memory.cancel()
        while (due := self._move_children()) < math.inf:
            yield due
        for position, (begun, child) in self._children.items():
            if position and isinstance(child.ended, Payload):
                self.memory.journal.append(_end_of_child(begun, position, child))
        self._children.clear()


def _end_of_child(begun: Entry, position: int, child: _Run) -> Entry:
    ended = child.ended or TaskError("QuorusChildFailed", "the child run was cancelled")
    value, failure = (ended, None) if isinstance(ended, Payload) else (None, ended)
    entry = dataclasses.replace(begun, kind="wait", begin=position, child="", child_run_id=child._id)
    return dataclasses.replace(entry, value=value, failure=failure)


def _moment(at: waits.Time, start: float) -> float:
    wait = waits.timed(at)
    return start + (wait.seconds or 0) if wait.until is None else wait.until


def _failure(ended: Result | None) -> Failure | None:
    if not isinstance(ended, TaskError):
        return None
    details = decode(ended.details) if isinstance(ended.details, Payload) else None
    return Failure(ended.type, ended.message, details, ended.retryable, ended.nothing_done)


def _public(entry: Entry) -> JournalEntry:
    began, ended = (datetime.fromtimestamp(at, UTC) for at in (entry.started_at, entry.ended_at))
    value, texts = decode(entry.value or NULL), (entry.undo, entry.signal, entry.sender, entry.child_run_id)
    return JournalEntry(entry.kind, entry.name, value, _failure(entry.failure), began, ended, *texts)
