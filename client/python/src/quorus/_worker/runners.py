"""Where functions run: on threads, on an event loop, or in child processes."""

import asyncio
import contextlib
import contextvars
import queue
import threading

from quorus._errors import Cancelled
from quorus._worker.attempt import Attempt
from quorus._worker.job import Job, Result
from quorus._worker.process import run_in_child


class Runners:
    """Starts attempts. Callers hold the driver's lock.

    Args:
        loop: The event loop for ``async`` functions. Default: one on a thread of its own.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop | None) -> None:
        self._loop = loop
        self._stop_own_loop: asyncio.Event | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        # `ThreadPoolExecutor` would keep the program from ending while a function ignores its cancellation.
        self._queue: queue.SimpleQueue[Attempt | None] = queue.SimpleQueue()
        self._thread_count = self._busy_count = 0

    def start(self, attempt: Attempt) -> None:
        """Begin to execute an attempt."""
        if attempt.handler.is_async:
            # An empty context, because this may be the thread of another attempt, with its variables.
            self._event_loop().call_soon_threadsafe(self._spawn, attempt, context=contextvars.Context())
            return
        self._busy_count += 1
        if self._busy_count > self._thread_count:
            threading.Thread(target=self._work, name=f"quorus-task-{self._thread_count}", daemon=True).start()
            self._thread_count += 1
        self._queue.put(attempt)

    def ended(self, attempt: Attempt) -> None:
        """Note that an attempt that was started has ended."""
        if not attempt.handler.is_async:
            self._busy_count -= 1

    def close(self) -> None:
        """End all threads as soon as they are idle."""
        for _ in range(self._thread_count):
            self._queue.put(None)
        if self._loop and self._stop_own_loop:
            self._loop.call_soon_threadsafe(self._stop_own_loop.set)

    def _work(self) -> None:
        while (attempt := self._queue.get()) is not None:
            try:
                attempt.finish(contextvars.Context().run(_execute, attempt))
            except Exception as error:  # noqa: BLE001
                attempt.crash(error)
            # An idle thread must not keep the values of its last task.
            del attempt

    def _event_loop(self) -> asyncio.AbstractEventLoop:
        if self._loop is None:
            self._loop, self._stop_own_loop = asyncio.new_event_loop(), asyncio.Event()
            arguments = (self._loop, self._stop_own_loop)
            threading.Thread(target=_run_loop, args=arguments, name="quorus-async-tasks", daemon=True).start()
        return self._loop

    def _spawn(self, attempt: Attempt) -> None:
        task = asyncio.create_task(_execute_async(attempt), name=str(attempt))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def _execute(attempt: Attempt) -> Result:
    job = attempt.prepare()
    if not isinstance(job, Job):
        return job
    return run_in_child(attempt, job) if attempt.handler.process else attempt.handler.run(job, attempt)


async def _execute_async(attempt: Attempt) -> None:
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task is not None

    def interrupt(is_late: bool) -> None:
        attempt.is_late |= is_late
        # The application may have closed its loop.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(task.cancel)

    attempt.interrupt = interrupt
    try:
        job = await asyncio.to_thread(attempt.prepare) if attempt.task.secrets else attempt.prepare()
        attempt.finish(await attempt.handler.run_async(job, attempt) if isinstance(job, Job) else job)
    except asyncio.CancelledError:
        attempt.finish(Cancelled(nothing_done=True))
    except Exception as error:  # noqa: BLE001
        attempt.crash(error)


def _run_loop(loop: asyncio.AbstractEventLoop, stop: asyncio.Event) -> None:
    asyncio.set_event_loop(loop)
    with contextlib.closing(loop):
        stopped = loop.create_task(stop.wait())
        while not stopped.done():
            # asyncio lets these out of the loop when a task that a function has created raises them.
            with contextlib.suppress(SystemExit, KeyboardInterrupt):
                loop.run_until_complete(stopped)
        for task in asyncio.all_tasks(loop):
            task.cancel()
        loop.run_until_complete(asyncio.gather(*asyncio.all_tasks(loop), return_exceptions=True))
        loop.run_until_complete(loop.shutdown_asyncgens())
