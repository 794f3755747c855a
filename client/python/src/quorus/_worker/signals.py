"""Handlers of signals that forked processes don't inherit.

A pool ends its processes with SIGTERM. With the worker's handler they would go on, and the pool would wait for ever.
"""

import contextlib
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any

_replaced: dict[int, Any] = {}
_forking = threading.local()


@contextlib.contextmanager
def handled(handler: Callable[[], None], numbers: Sequence[int]) -> Iterator[None]:
    """Call a function at each of these signals. Only the main thread may do this."""
    for number in numbers:
        _replaced[number] = signal.signal(number, lambda *_: handler()) or signal.SIG_DFL
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, _replaced.pop(number, signal.SIG_DFL))


def _before_fork() -> None:
    # A signal that came before the child has its own handlers would be lost.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, list(_replaced))


def _after_fork() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _after_fork_in_child() -> None:
    while _replaced:
        number, before = _replaced.popitem()
        signal.signal(number, signal.SIG_DFL if number == signal.SIGTERM else before)
    _after_fork()


if sys.platform != "win32":
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)
