"""The event loop on which blocking callers make their calls. It has a thread of its own, and starts when needed."""

import asyncio
import os
import threading
from collections.abc import AsyncGenerator, Coroutine, Generator
from concurrent.futures import Future
from typing import Any

from quorus._errors import QuorusError

_lock = threading.Lock()
# By process id, because a forked process has no copy of the thread.
_loops: dict[int, asyncio.AbstractEventLoop] = {}


def submit[T](coroutine: Coroutine[Any, Any, T]) -> Future[T]:
    """Start a coroutine."""
    with _lock:
        loop = _loops.get(os.getpid())
        if loop is None:
            loop = _loops[os.getpid()] = asyncio.new_event_loop()
            threading.Thread(target=loop.run_forever, name="quorus-client", daemon=True).start()
    return asyncio.run_coroutine_threadsafe(coroutine, loop)


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Wait for the result of a coroutine. Ctrl-C cancels it."""
    future = submit(coroutine)
    try:
        return future.result()
    except QuorusError as error:
        # The frames of the other thread tell the caller nothing.
        raise error.with_traceback(None) from error.__cause__
    finally:
        future.cancel()


def iterate[T](source: AsyncGenerator[T]) -> Generator[T]:
    """Yield the items of an asynchronous generator. If it is left early, the loop closes it when it is collected."""
    while items := run(_next(source)):
        yield items[0]


async def _next[T](source: AsyncGenerator[T]) -> list[T]:
    async for item in source:
        return [item]
    return []
