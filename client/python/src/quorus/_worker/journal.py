"""The recorded results of ``ctx.step``.

They are the checkpoint of the task, in a form that all libraries share::

    {"quorus.steps": [{"name": "reserve", "result": 17}, {"name": "charge"}, {"name": "mail", "result": null}]}

A step gets its position when it is called. One without a result is running or has raised, and is called again.
"""

from __future__ import annotations

import json
import threading
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, NoReturn

from quorus._errors import Cancelled, CheckpointRefused, TaskError
from quorus._values import Payload, decode, encode, to_json
from quorus._worker.job import Job, Reporter

_MEMBER = "quorus.steps"
_REMEDY = (
    "A task must call the same steps in the same order in each attempt. `quorus runs retry` executes it from its "
    "beginning, and calls all steps again"
)

current_step: ContextVar[str | None] = ContextVar("quorus_step", default=None)


@dataclass
class Entry:
    """A step, with the JSON of its result."""

    name: str
    result: bytes | None = None

    def to_json(self) -> bytes:
        """Return its part of the checkpoint."""
        result = b"" if self.result is None else b',"result":' + self.result
        return b'{"name":%b%b}' % (to_json(self.name).encode(), result)


def entries_in(checkpoint: Payload | None) -> list[Entry] | None:
    """Return the steps that a checkpoint has recorded, or ``None`` if it is another kind of checkpoint."""
    if checkpoint is None:
        return []
    if not checkpoint.is_json or _MEMBER.encode() not in checkpoint.data:
        return None
    try:
        steps = json.loads(checkpoint.data)[_MEMBER]
        return [Entry(step["name"], encode(step["result"]).data if "result" in step else None) for step in steps]
    except (ValueError, TypeError, KeyError):
        return None


class Journal:
    """The steps of one attempt. After a mistake no step is called, and the attempt fails even if it was caught."""

    def __init__(self, job: Job, reporter: Reporter) -> None:
        self._job = job
        self._reporter = reporter
        self._lock = threading.RLock()
        self._entries: list[Entry] | None = None
        self._position = 0
        self._has_own_checkpoint = False
        self.mistake: TaskError | None = None

    def note_own_checkpoint(self) -> None:
        """Refuse ``ctx.checkpoint`` if it would replace recorded steps."""
        with self._lock:
            if not self._has_own_checkpoint and (self._entries is not None or entries_in(self._job.checkpoint)):
                self._fail("InvalidStep", "ctx.checkpoint would replace the results of ctx.step; use one of the two")
            self._has_own_checkpoint = True

    def next(self, name: str) -> Entry:
        """Return the entry at the next position."""
        if not isinstance(name, str):
            raise TypeError("a step needs a name before its function: ctx.step('reserve', reserve, order)")
        name = self._job.mask.text(name)
        with self._lock:
            if self.mistake:
                raise self.mistake
            if (outer := current_step.get()) is not None:
                self._fail("InvalidStep", f"the step `{name}` is called inside of the step `{outer}`; steps can't nest")
            if self._entries is None:
                self._entries = entries_in(self._job.checkpoint)
            if self._entries is None or self._has_own_checkpoint:
                self._fail(
                    "InvalidStep",
                    "ctx.step can't read the task's checkpoint: ctx.checkpoint has stored it, or it is encrypted and "
                    "this worker has no keys",
                )
            if self._position == len(self._entries):
                self._entries.append(Entry(name))
            entry = self._entries[self._position]
            self._position += 1
            if entry.name != name:
                found = f"step {self._position} is `{name}`, but an earlier attempt recorded `{entry.name}` there"
                self._fail("StepOrderChanged", f"{found}. {_REMEDY}")
            return entry

    def check_may_call(self) -> None:
        """Raise if no further function may be called."""
        if self.mistake:
            raise self.mistake
        if self._reporter.cancellation():
            raise Cancelled

    def record(self, entry: Entry, result: object) -> Future[None]:
        """Store the result of a step, together with all earlier ones."""
        try:
            plain = Payload(to_json(result).encode())
        except (TypeError, ValueError, RecursionError) as error:
            self._fail("InvalidOutput", f"the result of the step `{entry.name}` can't be recorded: {error}")
        masked = self._job.mask.payload(plain)
        if masked != plain:
            self._reporter.log(f"the result of the step `{entry.name}` has a secret, which is replaced by ***")
        # The lock keeps the checkpoints of concurrent steps in order.
        with self._lock:
            entry.result = masked.data
            entries = list(self._entries or ())
            while entries[-1].result is None:
                entries.pop()
            steps = b",".join(entry.to_json() for entry in entries)
            return self._reporter.store(Payload(b'{"%b":[%b]}' % (_MEMBER.encode(), steps)))

    def refused(self, entry: Entry, error: CheckpointRefused) -> NoReturn:
        """Fail because the result of a step is not stored."""
        entry.result = None
        self.mistake = CheckpointRefused(f"the result of the step `{entry.name}` can't be recorded: {error.message}")
        raise self.mistake from None

    def result(self, entry: Entry, kind: Any) -> Any:
        """Return a result as it is recorded, so that each attempt gets the same value."""
        try:
            return decode(Payload(entry.result or b""), kind)
        except ValueError as error:
            self._fail("InvalidStep", f"the result of the step `{entry.name}` does not fit its annotation: {error}")

    def check_complete(self) -> None:
        """Raise if the function has returned without reaching all results of earlier attempts."""
        if self.mistake:
            raise self.mistake
        entries = entries_in(self._job.checkpoint) if self._entries is None else self._entries
        for position, entry in enumerate(entries or (), 1):
            if position > self._position and entry.result is not None:
                found = f"the task returned before step {position}, where an earlier attempt recorded `{entry.name}`"
                self._fail("StepOrderChanged", f"{found}. {_REMEDY}")

    def _fail(self, kind: str, message: str) -> NoReturn:
        self.mistake = TaskError(kind, message, retryable=False)
        raise self.mistake from None
