"""Stands for the worker and its clock while a test runs a function in memory."""

import asyncio
import contextvars
import math
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field

from quorus._durable.entries import NULL, Entry, Suspension
from quorus._errors import CheckpointRefused, Released
from quorus._proto import PAYLOAD_BYTES_MAX
from quorus._secrets.mask import Mask
from quorus._values import Payload
from quorus._worker.handler import Handler
from quorus._worker.job import Cancellation, Job, Result, failed_future, running_future


@dataclass
class World:
    """What a run shares with its child runs."""

    now: float
    stubs: Mapping[str, object] = field(default_factory=dict)
    cancel_at: float = math.inf
    cancel_during: str | None = None
    logs: list[str] = field(default_factory=list)
    usage: dict[str, float] = field(default_factory=dict)


class _Skipping(threading.Event):
    """Lets ``ctx.sleep`` move the clock."""

    def __init__(self, world: World, end: float) -> None:
        super().__init__()
        self._world, self._end = world, end

    def wait(self, timeout: float | None = None) -> bool:
        self._world.now = max(self._world.now, min(self._world.now + (timeout or 0), self._end))
        return False


class Memory:
    """What the cluster keeps of a task. It is the ``Reporter`` of its attempts.

    Attributes:
        earlier: The entries of earlier rounds.
    """

    def __init__(self, world: World, *, may_be_cancelled: bool = True) -> None:
        self.journal: list[Entry] = []
        self.earlier: list[Entry] = []
        self.checkpoint: Payload | None = None
        self.attempts = 0
        self.ended_at = math.inf
        self.may_be_cancelled = may_be_cancelled
        self._world = world
        self._cancelled_at = math.inf

    @property
    def cancel_at(self) -> float:
        """When the task is told to stop."""
        return min(self._world.cancel_at, self._cancelled_at) if self.may_be_cancelled else math.inf

    def cancel(self) -> None:
        """Cancel only this task."""
        self._cancelled_at = min(self._cancelled_at, self._world.now)

    def next_round(self) -> None:
        """Begin with an empty journal."""
        self.earlier += self.journal
        self.journal, self.checkpoint = [], None

    def cancellation(self) -> Cancellation | None:
        return Cancellation("requested", 30.0) if self._world.now >= self.cancel_at else None

    def stop_event(self) -> threading.Event:
        return _Skipping(self._world, self.cancel_at)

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
        if any(entry.name == self._world.cancel_during and entry.kind != "begin" for entry in entries):
            self._world.cancel_at = self._world.now
        return answer

    def poll(self, waits: Suspension) -> Future[None]:
        return failed_future(Released())

    def answer(self, offset: int) -> Future[Sequence[Entry]]:
        return failed_future(Released())

    def log(self, text: str) -> None:
        self._world.logs.append(text)

    def progress(self) -> None:
        pass

    def add_usage(self, unit: str, amount: float) -> None:
        self._world.usage[unit] = self._world.usage.get(unit, 0.0) + amount


def execute(handler: Handler, job: Job, memory: Memory) -> Result:
    """Run one attempt."""
    # An empty context and another thread, as in a worker. The caller may have an event loop itself.
    if not handler.is_async:
        return contextvars.Context().run(handler.run, job, memory)
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(asyncio.run, handler.run_async(job, memory)).result()


def _answer(values: Sequence[Payload]) -> Future[None]:
    if (size := max(len(value.data) for value in values)) > PAYLOAD_BYTES_MAX:
        return failed_future(CheckpointRefused(f"the value has {size} bytes, more than {PAYLOAD_BYTES_MAX}"))
    future = running_future()
    future.set_result(None)
    return future
