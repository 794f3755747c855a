"""Converts the arguments of waits, and the entries that end them."""

import dataclasses
import math
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from quorus._durable.entries import NULL, Entry, Wait
from quorus._errors import ChildFailed
from quorus._values import Payload, decode

type Time = float | timedelta | datetime

_SIGNALS_MAX = 16
_LAST_TIME = 253_402_300_799.999
"""The last millisecond of the year 9999. Nodes refuse later times."""


class _Signal(NamedTuple):
    name: str
    value: Any
    sender: str


class Signal(_Signal):
    """A signal that a function has received. It unpacks to ``name``, ``value`` and ``sender``.

    Attributes:
        id: The id of the signal, to which ``ctx.reply`` answers.
    """

    id = ""


def timed(time: Time) -> Wait:
    """Return the wait for some seconds, a duration or a time. What is over ends at once."""
    if isinstance(time, datetime):
        if time.utcoffset() is None:
            raise ValueError("the time has no time zone, so workers could read it differently; add timezone.utc")
        return Wait(until=max(time.timestamp(), 0.0))
    seconds = time.total_seconds() if isinstance(time, timedelta) else time
    if not isinstance(seconds, int | float):
        raise TypeError(f"a wait takes seconds, a timedelta or a datetime, not a {type(time).__name__}")
    if not math.isfinite(seconds) or seconds > timedelta.max.total_seconds():
        raise ValueError(f"a wait can't take {seconds} seconds")
    return Wait(seconds=max(seconds, 0.0))


def is_too_late(wait: Wait, now: float) -> bool:
    """True if the time of a wait is after the year 9999."""
    return (now + (wait.seconds or 0) if wait.until is None else wait.until) > _LAST_TIME


def for_signals(names: str | Sequence[str], timeout: Time | None) -> Wait:
    """Return the wait for one of some signals."""
    signals = (names,) if isinstance(names, str) else tuple(sorted(set(names)))
    if not 1 <= len(signals) <= _SIGNALS_MAX or not all(signals):
        raise ValueError(f"a function receives 1 to {_SIGNALS_MAX} names of signals, and none may be empty")
    return dataclasses.replace(Wait() if timeout is None else timed(timeout), signals=signals)


def signal_in(entry: Entry, kind: Any) -> Signal | None:
    """Return the signal that has ended a wait."""
    if not entry.signal:
        return None
    signal = Signal(entry.signal, decode(entry.value or NULL, kind), entry.sender)
    signal.id = entry.signal_id
    return signal


def output_in(entry: Entry, kind: Any) -> Any:
    """Return the output of a child run, or raise its failure. A retry would get the same one."""
    if failure := entry.failure:
        details = decode(failure.details) if isinstance(failure.details, Payload) else None
        error = ChildFailed(failure.type, failure.message, retryable=False, details=details)
        error.run_id = entry.child_run_id
        raise error
    return decode(entry.value or NULL, kind)
