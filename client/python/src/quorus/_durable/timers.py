"""Finds timers of asyncio that can't end a wait: the attempt ends first, and the next one starts them anew.

asyncio has no interface for this, so its private members are read. Where they are missing, no timer is found.
"""

import asyncio
import contextlib
import math
from collections.abc import Iterator
from typing import Any

from quorus._durable.entries import Wait

REMEDY = "To limit a wait, use ctx.receive(names, timeout=...), or let it race with ctx.wait"


def before_end_of(wait: Wait, now: float, loop: asyncio.AbstractEventLoop) -> list[Any]:
    """Return the pending timers of a loop that are due before a wait ends by its own time."""
    until = math.inf if wait.until is None else wait.until
    end = loop.time() + (until - now if wait.seconds is None else wait.seconds)
    return [timer for timer in list(getattr(loop, "_scheduled", ())) if not timer.cancelled() and timer.when() < end]


def has_timeout(task: asyncio.Task[Any], timers: list[Any]) -> bool:
    """True if one of the timers is a timeout of the task, or of anything that awaits it."""
    blocked, found = {task}, [task]
    # The loop also visits the futures that it adds.
    for future in found:
        new = set(_waiters(future)) - blocked
        blocked |= new
        found += new
    return any(_limited_by(timer) in blocked for timer in timers)


def is_sleep(timer: Any) -> bool:
    """True for the timer of ``asyncio.sleep``."""
    return _name(timer) == "_set_result_unless_cancelled"


def _name(timer: Any) -> str:
    return getattr(getattr(timer, "_callback", None), "__name__", "")


def _limited_by(timer: Any) -> object:
    # This is for `asyncio.wait`.
    if _name(timer) == "_release_waiter":
        return timer._args[0]
    return getattr(timer._callback.__self__, "_task", None) if _name(timer) == "_on_timeout" else None


def _waiters(future: asyncio.Future[Any]) -> Iterator[Any]:
    """Yield what the end of a future wakes: a task, or the future of ``gather``, ``wait``, ``shield`` or a group."""
    for callback, _ in getattr(future, "_callbacks", None) or ():
        owner = getattr(callback, "__self__", None)
        held = [owner, getattr(owner, "_on_completed_fut", None), *getattr(callback, "args", ())]
        if getattr(callback, "__module__", None) == "asyncio.tasks":
            for cell in getattr(callback, "__closure__", None) or ():
                with contextlib.suppress(ValueError):
                    held.append(cell.cell_contents)
        yield from (one for one in held if asyncio.isfuture(one))
