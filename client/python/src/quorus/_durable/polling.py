"""Asks the cluster whether the open waits of a long journal are over, which costs less than another attempt."""

import math
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future

from quorus._durable.entries import Entry, Suspension
from quorus._worker.job import Reporter

_SECONDS_PER_ENTRY = 0.001
_SHORTEST, _LONGEST = 0.1, 10.0
_PAUSE_MIN, _PAUSE_MAX = 0.002, 0.1


class Polling:
    """The polls for one set of open waits. Times are those of the monotonic clock.

    Args:
        waits: Returns the open waits, with the times that are left.
        latest: When the attempt has to give up polling.
        wake: Has :meth:`look` called soon.

    Attributes:
        is_over: True if the attempt has to suspend.
    """

    def __init__(
        self, reporter: Reporter, waits: Callable[[], Suspension], latest: float, wake: Callable[[], None]
    ) -> None:
        self._reporter, self._waits, self._wake = reporter, waits, wake
        first, now = waits(), time.monotonic()
        self._latest = min(now + _LONGEST, latest)
        self._end = min(now + max(first.journal_length * _SECONDS_PER_ENTRY, _SHORTEST), self._latest)
        self._deadline = now + _seconds_left(first, reporter.now())
        only_times = not any(wait.signals or wait.child for _, wait in first.waits)
        self.is_over = only_times and self._deadline > self._end
        self._pause = _PAUSE_MAX if only_times else _PAUSE_MIN
        self._next = min(self._deadline, now + _PAUSE_MAX) if only_times else now
        self._poll: Future[None] | None = None
        self._answer = reporter.answer(first.journal_length)
        self._answer.add_done_callback(lambda _: wake())

    @property
    def pause(self) -> float:
        """The seconds after which :meth:`look` has something to do, unless an answer comes first."""
        return max((self._latest if self._poll else min(self._next, self._end)) - time.monotonic(), 0.0)

    def look(self) -> Sequence[Entry]:
        """Return the entries of the waits that are over. If there are none, send the next poll when it is due."""
        now = time.monotonic()
        if self._poll and self._poll.done():
            self.is_over |= self._poll.exception() is not None
            self._poll, self._next = None, min(now + self._pause, self._deadline)
            self._pause = min(2 * self._pause, _PAUSE_MAX)
        if self._answer.done():
            self.is_over = self._answer.exception() is not None
            return () if self.is_over else self._answer.result()
        # A slow cluster still gets the polls that were due, and the time to answer them.
        self.is_over |= now >= self._latest or (not self._poll and self._end <= min(now, self._next))
        if not self.is_over and not self._poll and now >= self._next:
            if now >= self._deadline:
                # The leader's clock may be behind, so the pauses begin again.
                self._deadline, self._pause = math.inf, _PAUSE_MIN
            self._poll = self._reporter.poll(self._waits())
            self._poll.add_done_callback(lambda _: self._wake())
        return ()


def _seconds_left(suspension: Suspension, now: float) -> float:
    times = (wait.seconds if wait.until is None else wait.until - now for _, wait in suspension.waits)
    return min((time for time in times if time is not None), default=math.inf)
