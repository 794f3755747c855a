"""What a client returns. Statuses and types of events are the words that ``quorus -o json`` shows."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

from quorus._errors import Violation
from quorus._proto import Message, word

type Read = Callable[[Message], Any]
"""Converts a payload of an answer to its value."""

FINAL = frozenset({"succeeded", "failed", "cancelled", "terminated"})


@dataclass(frozen=True)
class Principal:
    """Who makes changes, for clusters without access rules. A secure cluster knows that from the key."""

    subject: str
    roles: Sequence[str] = ()


@dataclass(frozen=True)
class Applied:
    """The version of a workflow that is in force after ``apply``.

    Attributes:
        version: 0 for a trigger, which has no versions.
        digest: The SHA-256 of the definition. It does not depend on how the definition was written.
        changed: False if the cluster had this definition already.
        warnings: What is allowed, but deserves a look.
    """

    name: str
    namespace: str
    version: int
    digest: str
    changed: bool
    warnings: Sequence[Violation]


@dataclass(frozen=True)
class Failure:
    """Why an attempt, a step or a run failed."""

    type: str
    message: str
    details: Any
    retryable: bool
    nothing_done: bool


@dataclass(frozen=True)
class StepState:
    """The state of a step.

    Attributes:
        status: Such as ``pending``, ``queued``, ``leased``, ``succeeded``, ``failed`` or ``skipped``.
        attempt: The number of the current or last attempt; 0 before the first.
        in_doubt: True if an attempt that did not succeed may have had an effect.
    """

    id: str
    status: str
    attempt: int
    worker: str
    output: Any
    checkpoint: Any
    failure: Failure | None
    in_doubt: bool
    usage: Mapping[str, float]
    started_at: datetime | None
    ended_at: datetime | None


@dataclass(frozen=True)
class Run:
    """A run at one moment. Runs in lists have no input, output and steps.

    Attributes:
        uid: Never reused, even when the id is.
        status: Such as ``running``, ``needs_attention``, ``succeeded``, ``failed``, ``cancelled`` or ``terminated``.
        steps: The steps by their ids. Of the items of a ``for_each``, only those that have not succeeded.
        blocked: True while one of its functions waits for other code.
    """

    id: str
    uid: str
    namespace: str
    workflow: str
    version: int
    status: str
    input: Any = field(repr=False)
    output: Any = field(repr=False)
    failure: Failure | None
    steps: Mapping[str, StepState] = field(repr=False)
    labels: Mapping[str, str]
    usage: Mapping[str, float]
    paused: bool
    started_at: datetime | None
    ended_at: datetime | None
    blocked: bool = False

    @property
    def has_ended(self) -> bool:
        """True if the status is final."""
        return self.status in FINAL


@dataclass(frozen=True)
class JournalEntry:
    """An entry in the journal of a durable function.

    Attributes:
        kind: ``step``, ``wait`` or ``publish`` for the end of a call. Otherwise ``begin``, ``cancel``, ``patch``,
            ``retry`` or ``stop``.
        value: The result of a step, the value of a signal, the output of a child run, or the published value.
        undo: The name of the function that undoes the call.
        signal: The signal that has ended a wait. Empty if its time had come.
    """

    kind: str
    name: str
    value: Any
    failure: Failure | None
    started_at: datetime | None
    ended_at: datetime | None
    undo: str
    signal: str
    sender: str
    child_run_id: str


@dataclass(frozen=True)
class Event:
    """A fact in the history of a run. Fields that don't belong to its type are empty.

    Attributes:
        sequence: 1 for the first, then rising by one.
        type: Such as ``run_started``, ``step_leased``, ``attempt_ended``, ``step_ended`` or ``run_ended``.
        outcome: How an attempt ended, or why a step was skipped.
        value: An input, an output or a checkpoint.
        journal: Of ``step_journaled``: the new entry.
    """

    sequence: int
    time: datetime | None
    type: str
    step: str
    attempt: int
    worker: str
    step_status: str | None
    run_status: str | None
    outcome: str
    reason: str
    value: Any = field(repr=False)
    failure: Failure | None
    journal: JournalEntry | None = field(default=None, repr=False)


@dataclass(frozen=True)
class LogLine:
    """A line that an attempt wrote. The stream ``gap`` marks a line that stands for missing ones."""

    step: str
    attempt: int
    time: datetime
    stream: str
    text: str


@dataclass(frozen=True)
class Logs:
    """The log of a run. Iterate over it to get its lines.

    Attributes:
        truncated: True if not all lines fit into the answer. Ask for one step.
        missing_nodes: The nodes that did not answer, and whose lines are missing.
    """

    lines: Sequence[LogLine]
    truncated: bool
    missing_nodes: Sequence[int]

    def __iter__(self) -> Iterator[LogLine]:
        return iter(self.lines)


def applied_from(answer: Message) -> Applied:
    """Convert an ``ApplyWorkflowResponse``."""
    version, metadata = answer.workflow, answer.workflow.workflow.metadata
    warnings = [violation_from(problem) for problem in answer.warnings]
    namespace = metadata.namespace or "default"
    return Applied(metadata.name, namespace, version.version, version.digest, answer.changed, warnings)


def violation_from(problem: Message) -> Violation:
    """Convert a ``Problem`` to the form that it has in an error."""
    place = f"{problem.line}:{problem.column}: " if problem.line else ""
    hint = f" ({problem.hint})" if problem.hint else ""
    return Violation(problem.path, f"{place}{problem.message}{hint}", problem.code)


def run_from(run: Message, read: Read) -> Run:
    """Convert a ``Run``."""
    return Run(
        id=run.run_id,
        uid=run.run_uid,
        namespace=run.namespace,
        workflow=run.workflow,
        version=run.workflow_version,
        status=word(run, "status"),
        input=read(run.input),
        output=read(run.output),
        failure=_failure(run, read),
        steps={step.step: _step(step, read) for step in run.steps},
        labels=dict(run.labels),
        usage=dict(run.usage),
        paused=run.paused,
        started_at=_time(run, "started_at"),
        ended_at=_time(run, "ended_at"),
        blocked=run.blocked,
    )


def event_from(event: Message, read: Read) -> Event:
    """Convert a ``HistoryEvent``."""
    return Event(
        sequence=event.sequence,
        time=_time(event, "time"),
        type=word(event, "type"),
        step=event.step,
        attempt=event.attempt,
        worker=event.worker,
        step_status=word(event, "step_status") if event.step_status else None,
        run_status=word(event, "run_status") if event.run_status else None,
        outcome=event.outcome,
        reason=event.reason,
        value=read(event.payload),
        failure=_failure(event, read),
        journal=entry_from(event, read) if word(event, "type") == "step_journaled" else None,
    )


def entry_from(event: Message, read: Read) -> JournalEntry:
    """Convert a ``HistoryEvent`` of the type ``step_journaled``."""
    entry = event.journal
    return JournalEntry(
        kind=word(entry, "kind"),
        name=entry.name,
        value=read(event.payload),
        failure=_failure(event, read),
        started_at=_time(entry, "started_at"),
        ended_at=_time(entry, "ended_at"),
        undo=entry.undo,
        signal=entry.signal,
        sender=entry.sender,
        child_run_id=entry.child_run_id,
    )


def logs_from(answer: Message) -> Logs:
    """Convert a ``GetRunLogsResponse``."""
    lines = [
        LogLine(one.step, one.attempt, datetime.fromtimestamp(one.time_ms / 1000, UTC), one.stream, one.text)
        for one in answer.lines
    ]
    return Logs(lines, answer.truncated, list(answer.missing_nodes))


def _step(step: Message, read: Read) -> StepState:
    return StepState(
        id=step.step,
        status=word(step, "status"),
        attempt=step.attempt,
        worker=step.worker,
        output=read(step.output),
        checkpoint=read(step.checkpoint),
        failure=_failure(step, read),
        in_doubt=step.in_doubt,
        usage=dict(step.usage),
        started_at=_time(step, "started_at"),
        ended_at=_time(step, "ended_at"),
    )


def _failure(owner: Message, read: Read) -> Failure | None:
    if not owner.HasField("failure"):
        return None
    failure = owner.failure
    return Failure(
        failure.type, failure.message, read(failure.details), not failure.non_retryable, failure.nothing_done
    )


def _time(owner: Message, name: str) -> datetime | None:
    if not owner.HasField(name):
        return None
    time = getattr(owner, name)
    return datetime.fromtimestamp(time.seconds, UTC).replace(microsecond=time.nanos // 1000)
