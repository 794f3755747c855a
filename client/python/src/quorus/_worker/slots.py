"""Limits how many attempts run at a time, and follows those that have to stop.

Nodes count slots, too, but may briefly send more tasks when the stream changes. A function that ignores its
cancellation keeps its slot. The worker then offers fewer, so that new tasks go to other workers.
"""

import logging
from collections import deque

from quorus._worker.attempt import Attempt
from quorus._worker.job import Cancellation
from quorus._worker.leases import NEVER, SECOND
from quorus._worker.runners import Runners

logger = logging.getLogger("quorus.worker")

_STUCK_AFTER = SECOND


class Slots:
    """The attempts of a worker. Callers hold the driver's lock.

    Attributes:
        capacity: The slots that the worker can offer.
    """

    def __init__(self, count: int, runners: Runners) -> None:
        self.capacity = self._free = count
        self._runners = runners
        self._waiting: deque[Attempt] = deque()
        self._started: set[Attempt] = set()
        self._grace_ends: dict[Attempt, int] = {}
        self._stuck_at: dict[Attempt, int] = {}
        self._stuck: set[Attempt] = set()

    @property
    def is_idle(self) -> bool:
        """True if all functions have ended."""
        return not self._started and not self._waiting

    def add(self, attempt: Attempt) -> None:
        """Start an attempt as soon as it has room."""
        self._waiting.append(attempt)
        self._start_waiting()

    def remove(self, attempt: Attempt) -> None:
        """Note the end of an attempt."""
        if attempt in self._started:
            self._started.remove(attempt)
            self._free += attempt.slots
            self._runners.ended(attempt)
        if attempt.told:
            self._grace_ends.pop(attempt, None)
            self._stuck_at.pop(attempt, None)
            if attempt in self._stuck:
                self._stuck.remove(attempt)
                self.capacity += attempt.slots
        self._start_waiting()

    def stop(self, attempt: Attempt, by: int) -> None:
        """Note that an attempt was told to stop by this time."""
        if attempt in self._started:
            self._grace_ends[attempt] = min(by, self._grace_ends.get(attempt, NEVER))
        else:
            self._waiting.remove(attempt)
            attempt.end_unstarted()

    def stop_all(self) -> None:
        """Stop all attempts at once, because the worker ends, and with it the renewal of their leases."""
        self._waiting.clear()
        for attempt in self._started:
            attempt.cancel(Cancellation("lease_lost", 0.0))
            if attempt.interrupt:
                attempt.interrupt(True)

    def tick(self, now: int) -> None:
        """Interrupt the attempts whose grace is over, and report those that go on all the same."""
        for attempt in _take_due(self._grace_ends, now):
            self._stuck_at[attempt] = now + _STUCK_AFTER
            if attempt.interrupt:
                attempt.interrupt(True)
        for attempt in _take_due(self._stuck_at, now):
            if attempt not in self._stuck:
                logger.warning(
                    "%s was told to stop, but goes on, and keeps its slot. Let the function call "
                    "ctx.raise_if_cancelled(), or register it with process=True",
                    attempt,
                )
                self._stuck.add(attempt)
                self.capacity -= attempt.slots

    def next_tick(self) -> int:
        """Return when :meth:`tick` has something to do next."""
        return min([NEVER, *self._grace_ends.values(), *self._stuck_at.values()])

    def _start_waiting(self) -> None:
        while self._waiting and self._waiting[0].slots <= self._free:
            attempt = self._waiting.popleft()
            self._started.add(attempt)
            self._free -= attempt.slots
            self._runners.start(attempt)


def _take_due(times: dict[Attempt, int], now: int) -> list[Attempt]:
    due = [attempt for attempt, at in times.items() if at <= now]
    for attempt in due:
        del times[attempt]
    return due
